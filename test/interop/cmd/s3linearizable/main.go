// S3linearizable reads a history of S3 operations from stdin, one JSON object a line, and says with Porcupine whether there
// is an order in which one copy of each object would have answered like that. It exits 1, naming the pair, where there is none.
//
// Objects come in pairs, and a copy stays within its pair. Times are nanoseconds. A return of null is an operation whose
// outcome nobody knows: it may take effect at any time, or never.
package main

import (
	"encoding/json"
	"fmt"
	"math"
	"os"
	"time"

	"github.com/anishathalye/porcupine"
)

// An object with an empty body does not exist.
type object struct {
	Body string `json:"body"`
	Meta string `json:"meta"`
	Tags string `json:"tags"`
}

type line struct {
	// What was written, or what was read.
	object
	Op   string `json:"op"`
	Pair int    `json:"pair"`
	Key  int    `json:"key"`
	From int    `json:"from"`
	// The answer was 404, or 412 for a create.
	Refused bool   `json:"refused"`
	Call    int64  `json:"call"`
	Return  *int64 `json:"return"`
}

// checkMax bounds the search: a history of this test takes seconds.
const checkMax = 2 * time.Minute

func main() {
	perPair := map[int][]porcupine.Operation{}
	count := 0
	for input := json.NewDecoder(os.Stdin); input.More(); count++ {
		var l line
		if err := input.Decode(&l); err != nil {
			fail(2, "line %d: %v", count+1, err)
		}
		end := int64(math.MaxInt64)
		if l.Return != nil {
			end = *l.Return
		}
		perPair[l.Pair] = append(perPair[l.Pair], porcupine.Operation{Input: l, Call: l.Call, Return: end})
	}
	if count == 0 {
		fail(2, "no operation on stdin")
	}
	model := porcupine.Model{Init: func() any { return [2]object{} }, Step: step}
	for pair, history := range perPair {
		switch porcupine.CheckOperationsTimeout(model, history, checkMax) {
		case porcupine.Illegal:
			fail(1, "pair %d: its %d operations have no order", pair, len(history))
		case porcupine.Unknown:
			fail(2, "pair %d: %d operations took longer than %s to check", pair, len(history), checkMax)
		}
	}
	fmt.Printf("{\"operations\":%d,\"linearizable\":true}\n", count)
}

// step says whether the answer fits the state, and what the state is then.
func step(state, input, _ any) (bool, any) {
	pair := state.([2]object)
	l := input.(line)
	held, source := pair[l.Key], pair[l.From]
	refused := false
	switch l.Op {
	case "get":
		return held.Body == l.Body && held.Meta == l.Meta, pair
	case "get-tags":
		return held.Tags == l.Tags && (held.Body == "") == l.Refused, pair
	case "put", "multipart":
		held = l.object
	case "create":
		refused, held = held.Body != "", l.object
	case "delete":
		held = object{}
	case "tag":
		refused, held.Tags = held.Body == "", l.Tags
	case "copy":
		refused, held = source.Body == "", object{source.Body, l.Meta, source.Tags}
	default:
		return false, pair
	}
	if !refused {
		pair[l.Key] = held
	}
	return l.Return == nil || refused == l.Refused, pair
}

func fail(status int, format string, args ...any) {
	fmt.Fprintf(os.Stderr, format+"\n", args...)
	os.Exit(status)
}
