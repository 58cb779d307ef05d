package client_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log"
	"os"
	"strings"

	"github.com/strakefs/strake/client"
)

func Example() {
	ctx := context.Background()
	c, err := client.New(os.Getenv("STRAKE_SERVER"), client.Options{Token: os.Getenv("STRAKE_TOKEN")})
	if err != nil {
		log.Fatal(err)
	}
	defer c.Close()
	v := c.Volume("")

	if _, err := v.Put(ctx, "notes/hello.txt", strings.NewReader("Hello, world\n"), nil); err != nil {
		log.Fatal(err)
	}
	for info, err := range v.List(ctx, "notes") {
		if err != nil {
			log.Fatal(err)
		}
		fmt.Println(info.Name(), info.Size())
	}
	f, err := v.Open(ctx, "notes/hello.txt")
	if err != nil {
		log.Fatal(err)
	}
	defer f.Close()
	if _, err := io.Copy(os.Stdout, f); err != nil {
		log.Fatal(err)
	}
	// Output:
	// hello.txt 13
	// Hello, world
}

// exampleVolume returns the default volume of the server that the environment names.
func exampleVolume() *client.Volume {
	c, err := client.New(os.Getenv("STRAKE_SERVER"), client.Options{Token: os.Getenv("STRAKE_TOKEN")})
	if err != nil {
		log.Fatal(err)
	}
	return c.Volume("")
}

// Of two writers that start from the same version, only the first succeeds.
func ExampleVolume_Put_condition() {
	ctx, v := context.Background(), exampleVolume()
	info, err := v.Put(ctx, "leader", strings.NewReader("nobody"), nil)
	if err != nil {
		log.Fatal(err)
	}
	for _, name := range []string{"anna", "ben"} {
		_, err := v.Put(ctx, "leader", strings.NewReader(name), &client.PutOptions{IfMatch: info.ETag()})
		switch {
		case errors.Is(err, client.ErrPrecondition):
			fmt.Println(name, "is too late")
		case err != nil:
			log.Fatal(err)
		default:
			fmt.Println(name, "wins")
		}
	}
	// Output:
	// anna wins
	// ben is too late
}

func ExampleVolume_Apply() {
	ctx, v := context.Background(), exampleVolume()
	var b client.Batch
	b.Put("site/index.html", []byte("<h1>Welcome</h1>"))
	b.Put("site/css/main.css", []byte("h1 { color: teal }"))
	b.Symlink("index.html", "site/home.html")
	if err := v.Apply(ctx, &b); err != nil {
		log.Fatal(err)
	}
	pages, err := fs.Glob(v.FS(ctx), "site/*.html")
	fmt.Println(pages, err)
	// Output: [site/home.html site/index.html] <nil>
}

func ExampleVolume_Events() {
	ctx, v := context.Background(), exampleVolume()
	from, err := v.Position(ctx)
	if err != nil {
		log.Fatal(err)
	}
	if err := v.Mkdir(ctx, "inbox"); err != nil {
		log.Fatal(err)
	}
	for e, err := range v.Events(ctx, from) {
		if err != nil {
			log.Fatal(err)
		}
		if e.Kind == client.EventCreate {
			fmt.Println("created", e.Path)
			break
		}
	}
	// Output: created /inbox
}

func ExampleVolume_SnapshotFS() {
	ctx, v := context.Background(), exampleVolume()
	if _, err := v.Put(ctx, "report.txt", strings.NewReader("first draft"), nil); err != nil {
		log.Fatal(err)
	}
	if _, err := v.CreateSnapshot(ctx, "monday"); err != nil {
		log.Fatal(err)
	}
	if err := v.Remove(ctx, "report.txt"); err != nil {
		log.Fatal(err)
	}
	_, err := v.Stat(ctx, "report.txt")
	fmt.Println("removed:", errors.Is(err, fs.ErrNotExist))

	text, err := fs.ReadFile(v.SnapshotFS(ctx, "monday"), "report.txt")
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println("on Monday:", string(text))
	// Output:
	// removed: true
	// on Monday: first draft
}
