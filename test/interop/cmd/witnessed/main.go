// Witnessed appends entries to a Tessera log whose checkpoints need the witnesses of a policy. Tessera's own client asks
// them, and verifies their cosignatures. It prints the checkpoint that was published.
package main

import (
	"context"
	"flag"
	"fmt"
	"log"
	"os"
	"time"

	"github.com/transparency-dev/tessera"
	"github.com/transparency-dev/tessera/storage/posix"
	"golang.org/x/mod/sumdb/note"
)

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}

func main() {
	count := flag.Int("entries", 1, "entries to append, each with a checkpoint of its own")
	flag.Parse()
	if flag.NArg() != 3 {
		log.Fatal("usage: witnessed [-entries N] DIR SIGNING-KEY POLICY")
	}
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	witnesses := must(tessera.NewWitnessGroupFromPolicy(must(os.ReadFile(flag.Arg(2)))))
	options := tessera.NewAppendOptions().
		WithCheckpointSigner(must(note.NewSigner(flag.Arg(1)))).
		WithCheckpointInterval(100*time.Millisecond).
		WithBatching(1, time.Millisecond).
		WithWitnesses(witnesses, &tessera.WitnessOptions{Timeout: 30 * time.Second})
	driver := must(posix.New(ctx, posix.Config{Path: flag.Arg(0)}))
	appender, _, reader, err := tessera.NewAppender(ctx, driver, options)
	if err != nil {
		log.Fatal(err)
	}
	awaiter := tessera.NewPublicationAwaiter(ctx, reader.ReadCheckpoint, 20*time.Millisecond)
	var checkpoint []byte
	for i := range *count {
		entry := tessera.NewEntry(fmt.Appendf(nil, "entry %d", i))
		if _, checkpoint, err = awaiter.Await(ctx, appender.Add(ctx, entry)); err != nil {
			log.Fatal(err)
		}
		if !witnesses.Satisfied(checkpoint) {
			log.Fatalf("too few cosignatures:\n%s", checkpoint)
		}
	}
	fmt.Printf("%s", checkpoint)
}
