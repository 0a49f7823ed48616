// A failed check panics. Only `eventually` and `inBackground` recover from that.

package main

import (
	"errors"
	"fmt"
	"net"
	"time"
)

const timeout = 2 * time.Minute

func check(err error) {
	if err != nil {
		panic(err)
	}
}

func must[T any](value T, err error) T {
	check(err)
	return value
}

func expect(holds bool, format string, arguments ...any) {
	if !holds {
		panic(fmt.Sprintf(format, arguments...))
	}
}

// eventually repeats an attempt until its checks pass, with growing pauses. After the timeout, a failure is final.
func eventually(attempt func()) {
	for begun := time.Now(); time.Since(begun) < timeout; {
		if succeeds(attempt) {
			return
		}
		time.Sleep(10*time.Millisecond + time.Since(begun)/16)
	}
	attempt()
}

func succeeds(attempt func()) (hasSucceeded bool) {
	defer func() { _ = recover() }()
	attempt()
	return true
}

// inBackground repeats a step until the end of the load closes the step's connection.
func inBackground(step func()) {
	go func() {
		defer func() {
			problem := recover()
			if err, _ := problem.(error); !errors.Is(err, net.ErrClosed) {
				panic(problem)
			}
		}()
		for {
			step()
		}
	}()
}
