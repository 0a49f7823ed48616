// Helpers that build the nested lists of requests.

package main

import "fmt"

// times returns the items with the indexes from 0 to count-1.
func times[T any](count int, item func(index int) T) []T {
	items := make([]T, count)
	for index := range items {
		items[index] = item(index)
	}
	return items
}

// each converts all items. The result is never nil, which a request would encode as null.
func each[T, U any](items []T, convert func(T) U) []U {
	return times(len(items), func(index int) U { return convert(items[index]) })
}

// numbered returns the names from PREFIX-0 to PREFIX-(count-1).
func numbered(prefix string, count int) []string {
	return times(count, func(index int) string { return fmt.Sprint(prefix, "-", index) })
}
