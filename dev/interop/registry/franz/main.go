// Checks the schema registry with franz-go's client. The argument is the registry's URL.
package main

import (
	"context"
	"errors"
	"fmt"
	"log"
	"os"
	"slices"

	"github.com/twmb/franz-go/pkg/sr"
)

// A format has a referenced schema, and an order that refers to it and has a field whose type is a parameter.
type format struct {
	kind              sr.SchemaType
	name, item, order string
	narrow, wide      string
}

var formats = []format{
	{sr.TypeAvro, "Part", `{"type":"record","name":"Part","fields":[]}`,
		`{"type":"record","name":"Order","fields":[{"name":"p","type":"Part"},{"name":"n","type":"%s"}]}`, "int", "long"},
	{sr.TypeJSON, "part.json", `{"type":"string"}`,
		`{"type":"object","properties":{"p":{"$ref":"part.json"},"n":{"type":"%s"}}}`, "integer", "number"},
	{sr.TypeProtobuf, "part.proto", `syntax = "proto3"; message Part {}`,
		`syntax = "proto3"; import "part.proto"; message Order { Part p = 1; %s n = 2; }`, "int32", "int64"},
}

func must[T any](value T, err error) T {
	if err != nil {
		log.Panic(err)
	}
	return value
}

func expect(holds bool, what string) {
	if !holds {
		log.Panic("expected ", what)
	}
}

func check(ctx context.Context, client *sr.Client, f format) {
	subject := "franz-" + f.kind.String()
	must(client.CreateSchema(ctx, subject+"-part", sr.Schema{Type: f.kind, Schema: f.item}))
	order := func(kind string) sr.Schema {
		references := []sr.SchemaReference{{Name: f.name, Subject: subject + "-part", Version: 1}}
		return sr.Schema{Type: f.kind, Schema: fmt.Sprintf(f.order, kind), References: references}
	}
	first := must(client.CreateSchema(ctx, subject, order(f.narrow)))
	expect(must(client.CreateSchema(ctx, subject, order(f.wide))).Version == 2, "a second version")
	expect(must(client.LookupSchema(ctx, subject, order(f.narrow))).ID == first.ID, "the same id")
	expect(len(must(client.SchemaByID(ctx, first.ID)).References) == 1, "a reference")
	expect(!must(client.CheckCompatibility(ctx, subject, -1, order("string"))).Is, "an incompatibility")
	var refusal *sr.ResponseError
	_, err := client.DeleteSubject(ctx, subject+"-part", sr.SoftDelete)
	expect(errors.As(err, &refusal) && refusal.ErrorCode == 42206, "that a referenced subject stays")
	expect(client.SetCompatibility(ctx, sr.SetCompatibility{Level: sr.CompatNone}, subject)[0].Err == nil, "a new level")
	must(client.CreateSchema(ctx, subject, order("string")))
	expect(slices.Equal(must(client.DeleteSubject(ctx, subject, sr.SoftDelete)), []int{1, 2, 3}), "three versions")
	expect(!slices.Contains(must(client.Subjects(ctx)), subject), "a deleted subject")
	fmt.Printf("  franz-go: %s with references and evolution\n", f.kind)
}

func main() {
	client := must(sr.NewClient(sr.URLs(os.Args[1])))
	for _, f := range formats {
		check(context.Background(), client, f)
	}
}
