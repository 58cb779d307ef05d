//go:build linux

package model

import (
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"sync"
	"testing"
)

// concurrently calls fn for client 0 and client 1 at the same time.
func concurrently(fn func(client int) error) (errs [2]error) {
	var wg sync.WaitGroup
	for client := range errs {
		wg.Go(func() { errs[client] = fn(client) })
	}
	wg.Wait()
	return errs
}

// raceWrites has two doors write s.n alternating ranges of s.size bytes into one file, from s.off on, without locks.
// The ranges share pages and blocks but no bytes, so every write must survive.
func raceWrites(w *world, s step) error {
	f := w.files[s.path]
	if s.via == "" || s.via == s.door || !w.ordinary(s.path) || f.retained || f.charged || below(s.path, versionsDir) {
		return errSkip
	}
	doors, data := [2]string{s.door, s.via}, content(s.salt, s.n*s.size)
	lookThroughBoth := func() error { return errors.Join(look(w, s.door, s.path), look(w, s.via, s.path)) }
	if err := lookThroughBoth(); err != nil {
		return err
	}
	errs := concurrently(func(client int) (err error) {
		for i := client; i < s.n && err == nil; i += 2 {
			err = w.doors[doors[client]].(patcher).patch(s.path, s.off+i*s.size, data[i*s.size:][:s.size], i%3 == 2)
		}
		return err
	})
	if err := errors.Join(errs[:]...); err != nil {
		return err
	}
	w.write(s.path, patched(f.data, s.off, data), false)
	return lookThroughBoth()
}

// racePaths are the names that raceNames competes for. Each round begins with files at the first two.
var racePaths = []string{inboxDir + "/a", inboxDir + "/b", inboxDir + "/c"}

// directory maps paths to contents. Every inode has its own content.
type directory map[string]string

// nameCall is one client's call in a round of raceNames.
type nameCall struct {
	door, op, path, to string
	err                error
}

func (c nameCall) String() string {
	return fmt.Sprintf("%s: %s %s %s: %v", c.door, c.op, c.path, c.to, c.err)
}

// drawNameCall returns a call that would succeed without the other client.
func drawNameCall(r *rand.Rand, name string, d door) nameCall {
	from := r.IntN(2)
	calls := []nameCall{{op: "remove"}}
	if can[putter](d) {
		calls = append(calls, nameCall{op: "put"})
	}
	if can[renamer](d) {
		calls = append(calls, nameCall{op: "rename", to: racePaths[1-from]}, nameCall{op: "rename", to: racePaths[2]})
	}
	if can[linker](d) {
		calls = append(calls, nameCall{op: "link", to: racePaths[2]})
	}
	c := calls[r.IntN(len(calls))]
	c.door, c.path = name, racePaths[from]
	return c
}

func (c nameCall) send(d door) error {
	switch c.op {
	case "put":
		return d.(putter).put(c.path, []byte(c.door))
	case "rename":
		return d.(renamer).rename(c.path, c.to)
	case "link":
		return d.(linker).link(c.path, c.to)
	}
	return d.(remover).remove(c.path)
}

// applyTo changes dir as the call did, and reports whether its result was possible there. A failed call has no effect.
func (c nameCall) applyTo(dir directory) bool {
	source, target := dir[c.path], dir[c.to]
	switch {
	case c.err != nil:
	case c.op == "put":
		dir[c.path] = c.door
	case source == "":
		return c.op == "remove" && c.door == "s3"
	case c.op == "remove":
		delete(dir, c.path)
	case c.op == "link":
		dir[c.to] = source
		return target == ""
	case source != target || c.door == "webdav": // otherwise a rename between two links of one inode does nothing
		dir[c.to] = source
		delete(dir, c.path)
	}
	return true
}

// serializable reports whether the calls, in one order or the other, lead from before to after. If they share a name,
// one may fail in either order, because most protocols look a name up and change it in separate requests.
func serializable(before, after directory, a, b nameCall) bool {
	shared := a.path == b.path || a.path == b.to || a.to == b.path || a.to != "" && a.to == b.to
	if a.err != nil && b.err != nil || !shared && (a.err != nil || b.err != nil) {
		return false
	}
	inOrder := func(first, second nameCall) bool {
		dir := maps.Clone(before)
		return first.applyTo(dir) && second.applyTo(dir) && maps.Equal(dir, after)
	}
	return inOrder(a, b) || inOrder(b, a)
}

// raceNames has two doors change the same few names at the same time, in s.n rounds. After each, both doors must show
// the same result, and that of some serial order.
func raceNames(w *world, s step) error {
	if s.via == "" || s.via == s.door {
		return errSkip
	}
	r, rest := rand.New(rand.NewPCG(uint64(s.salt), 0)), restDoor{w}
	for round := range s.n {
		before := directory{}
		for _, p := range racePaths[:2] {
			before[p] = fmt.Sprint(p, round)
			if err := rest.put(p, []byte(before[p])); err != nil {
				return err
			}
		}
		if _, err := readRacePaths(w, s); err != nil { // fills the caches
			return err
		}
		calls := [2]nameCall{drawNameCall(r, s.door, w.doors[s.door]), drawNameCall(r, s.via, w.doors[s.via])}
		// Linux looks up source and target in turn, and reports success without a request if they are one inode. So a
		// mount cannot tell that it has lost a race against the very same rename.
		sameRename := calls[0].op == "rename" && calls[1].op == "rename" && calls[0].path == calls[1].path && calls[0].to == calls[1].to
		if sameRename && (can[*mount](w.doors[s.door]) || can[*mount](w.doors[s.via])) {
			continue
		}
		errs := concurrently(func(client int) error { return calls[client].send(w.doors[calls[client].door]) })
		calls[0].err, calls[1].err = errs[0], errs[1]
		// Two mounts that would wait for each other's invalidation do not. A further change waits for both.
		if err := rest.put(inboxDir+"/barrier", nil); err != nil {
			return err
		}
		after, err := readRacePaths(w, s)
		if err != nil {
			return fmt.Errorf("after %q: %w", calls, err)
		}
		if !serializable(before, after, calls[0], calls[1]) {
			return violated("serializable", "no order of %q leads from %v to %v", calls, before, after)
		}
		if err := rest.remove(racePaths[2]); err != nil && !isMissing(err) {
			return err
		}
	}
	return removeTree(w, inboxDir)
}

// readRacePaths reads racePaths through REST, and checks that both doors of the step agree with it.
func readRacePaths(w *world, s step) (directory, error) {
	dir := directory{}
	for _, p := range racePaths {
		var want *file
		if data, err := (restDoor{w}).read(p); err == nil {
			dir[p], want = string(data), &file{data: data}
		} else if !isMissing(err) {
			return nil, err
		}
		if err := errors.Join(compare(w.doors[s.door], s.door, p, want), compare(w.doors[s.via], s.via, p, want)); err != nil {
			return nil, err
		}
	}
	return dir, nil
}

func TestSerializable(t *testing.T) {
	call := func(op, from, to string) nameCall { return nameCall{door: "rest", op: op, path: from, to: to} }
	failed := func(c nameCall) nameCall { c.err = errors.New("refused"); return c }
	aToB, bToA, aToC := call("rename", "a", "b"), call("rename", "b", "a"), call("rename", "a", "c")
	for name, c := range map[string]struct {
		a, b  nameCall
		after directory
		want  bool
	}{
		"first order":            {aToB, bToA, directory{"a": "1"}, true},
		"second order":           {aToB, bToA, directory{"b": "2"}, true},
		"one loses":              {aToB, failed(aToC), directory{"b": "1"}, true},
		"swapped":                {aToB, bToA, directory{"a": "2", "b": "1"}, false},
		"renamed twice":          {aToB, aToC, directory{"b": "1", "c": "1"}, false},
		"linked twice":           {call("link", "a", "c"), call("link", "b", "c"), directory{"a": "1", "b": "2", "c": "2"}, false},
		"upload lost":            {aToC, call("put", "a", ""), directory{"b": "2", "c": "1"}, false},
		"failure with an effect": {failed(aToB), aToC, directory{"c": "1"}, false},
		"both fail":              {failed(aToB), failed(aToC), directory{"a": "1", "b": "2"}, false},
		"failure without a race": {failed(aToC), call("remove", "b", ""), directory{"a": "1"}, false},
	} {
		if got := serializable(directory{"a": "1", "b": "2"}, c.after, c.a, c.b); got != c.want {
			t.Errorf("%s: serializable = %v, want %v", name, got, c.want)
		}
	}
}
