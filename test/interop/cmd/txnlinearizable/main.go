// Txnlinearizable reads a history of etcd transactions from stdin, one JSON object a line, and says with Porcupine whether
// there is an order in which one copy of the store would have answered like that. It exits 1 if there is none.
//
// A transaction compares the mod revisions in "expects". If all hold it makes its "writes", where an empty value deletes the
// key. "seen" is every key afterwards, and "revision" is that of the answer. A read expects and writes nothing. Writes to
// other keys may take revisions in between. Times are nanoseconds.
package main

import (
	"encoding/json"
	"fmt"
	"io"
	"os"
	"time"

	"github.com/anishathalye/porcupine"
)

const (
	keyCount = 4
	checkMax = 5 * time.Minute
)

// entry is zero for a key that is not there.
type entry struct {
	Value                string
	Create, Mod, Version int64
}

type store struct {
	revision int64
	entries  [keyCount]entry
}

type line struct {
	Client    int
	Expects   map[int]int64
	Writes    map[int]string
	Succeeded bool
	Revision  int64
	// Seen is null if the answer was lost.
	Seen         *[keyCount]entry
	Call, Return int64
}

func main() {
	var history []porcupine.Operation
	for decoder := json.NewDecoder(os.Stdin); ; {
		var l line
		if err := decoder.Decode(&l); err == io.EOF && len(history) > 0 {
			break
		} else if err != nil {
			fail(2, "line %d: %v", len(history)+1, err)
		}
		history = append(history, porcupine.Operation{ClientId: l.Client, Input: l, Call: l.Call, Return: l.Return})
	}
	model := porcupine.Model{Init: func() any { return store{} }, Step: step}
	switch porcupine.CheckOperationsTimeout(model, history, checkMax) {
	case porcupine.Illegal:
		fail(1, "the %d transactions have no order", len(history))
	case porcupine.Unknown:
		fail(2, "%d transactions took longer than %s to check", len(history), checkMax)
	}
	fmt.Printf("%d transactions are linearizable\n", len(history))
}

// step says whether the answer fits the state, and what the state is then.
func step(state, input, _ any) (bool, any) {
	s, l := state.(store), input.(line)
	holds := true
	for key, mod := range l.Expects {
		holds = holds && s.entries[key].Mod == mod
	}
	writes := holds && len(l.Writes) > 0
	if holds != l.Succeeded || l.Revision < s.revision || (writes && l.Revision == s.revision) {
		return false, state
	}
	s.revision = l.Revision
	for key, value := range l.Writes {
		switch was := s.entries[key]; {
		case !holds:
		case value == "":
			s.entries[key] = entry{}
		case was.Version == 0:
			s.entries[key] = entry{value, l.Revision, l.Revision, 1}
		default:
			s.entries[key] = entry{value, was.Create, l.Revision, was.Version + 1}
		}
	}
	return l.Seen == nil || *l.Seen == s.entries, s
}

func fail(status int, format string, args ...any) {
	fmt.Fprintf(os.Stderr, format+"\n", args...)
	os.Exit(status)
}
