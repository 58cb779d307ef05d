package pebble

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/strakefs/strake/internal/backend/kv"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/osfs"
	"github.com/strakefs/strake/internal/core/osfs/osfstest"
)

// copied is an engine on a real disk, with a copy of each of its batches.
type copied struct {
	*testing.T
	place
	e       kv.Engine
	batches []kv.Batch
	keys    int
}

func newCopied(t *testing.T, fs osfs.FS) *copied {
	c := &copied{T: t, place: place{small(fs, t.TempDir()+"/kv")}}
	c.e = c.Open(t)
	t.Cleanup(func() { c.e.Close() })
	c.write(300)
	c.restart() // all is in tables now
	return c
}

func (c *copied) check(err error) {
	c.Helper()
	if err != nil {
		c.Fatal(err)
	}
}

func (c *copied) restart() {
	c.Helper()
	c.check(c.e.Close())
	c.e = c.Open(c.T)
}

func valueOf(i int) []byte {
	v := make([]byte, 1000)
	rand.NewChaCha8([32]byte{byte(i), byte(i >> 8)}).Read(v)
	return v
}

func (c *copied) write(n int) {
	c.Helper()
	for range n {
		seq, err := c.e.Update(c.Context(), kv.UpdateOptions{}, func(tx kv.Tx) error {
			tx.Put(fmt.Appendf(nil, "k%04d", c.keys), valueOf(c.keys))
			tx.Add([]byte("count"), 1)
			return nil
		})
		c.check(err)
		tail, err := c.e.Tail(seq)
		c.check(err)
		b, err := tail.Next(c.Context())
		c.check(err)
		tail.Close()
		c.batches, c.keys = append(c.batches, b), c.keys+1
	}
}

// upTo is a copy of the first n batches.
func (c *copied) upTo(n int) kv.Source {
	return func(_ context.Context, apply func(kv.Batch) error) error {
		for _, b := range c.batches[:n] {
			if err := apply(b); err != nil {
				return err
			}
		}
		return nil
	}
}

// readAll fails unless every key is as it was written.
func (c *copied) readAll() error {
	return c.e.View(c.Context(), func(r kv.Reader) error {
		for i := range c.keys {
			if v, _, err := r.Get(fmt.Appendf(nil, "k%04d", i)); err != nil || !bytes.Equal(v, valueOf(i)) {
				return fmt.Errorf("key %d has %d bytes: %w", i, len(v), err)
			}
		}
		if n, err := r.Counter([]byte("count")); err != nil || n != int64(c.keys) {
			return fmt.Errorf("the counter is %d, not %d: %w", n, c.keys, err)
		}
		return nil
	})
}

// flip changes one bit in the middle of the largest file that matches.
func (c *copied) flip(pattern string) {
	c.Helper()
	names, _ := filepath.Glob(filepath.Join(c.o.Dir, pattern))
	var name string
	var data []byte
	for _, n := range names {
		if b, err := os.ReadFile(n); err == nil && (len(b) > len(data) || strings.Contains(n, "MANIFEST")) { // of those the newest
			name, data = n, b
		}
	}
	f, err := os.OpenFile(name, os.O_WRONLY, 0)
	c.check(err)
	defer f.Close()
	_, err = f.WriteAt([]byte{data[len(data)/2] ^ 4}, int64(len(data)/2))
	c.check(err)
}

func TestRepairLosesNothing(t *testing.T) {
	c := newCopied(t, osfs.OS{})
	c.check(c.e.Scrub(t.Context()))
	c.flip("*.sst")
	if err := c.readAll(); !errors.Is(err, fsapi.Corrupt) || c.e.Stats().Damage == nil {
		t.Fatalf("a read says %v, and the engine %v", err, c.e.Stats().Damage)
	}
	c.restart()
	if c.e.Stats().Damage == nil {
		t.Fatal("a restart forgot the damage")
	}
	c.write(20)
	before, err := c.e.Snapshot()
	c.check(err)
	c.check(c.e.Repair(t.Context(), func(ctx context.Context, apply func(kv.Batch) error) error {
		defer c.write(5) // commits go on beside a repair
		return c.upTo(310)(ctx, apply)
	}))
	if v, _, err := before.Get([]byte("k0000")); err != nil || !bytes.Equal(v, valueOf(0)) {
		t.Errorf("a reader from before the repair gets %d bytes: %v", len(v), err)
	}
	c.check(before.Close())
	c.write(5)
	for range 2 {
		c.check(errors.Join(c.readAll(), c.e.Stats().Damage, c.e.Scrub(t.Context())))
		if got := c.e.LastSeq(); got != 330 {
			t.Errorf("the newest batch is %d", got)
		}
		if _, err := Open(c.o); !errors.Is(err, fsapi.Busy) {
			t.Fatalf("the repaired directory is not locked: %v", err)
		}
		c.restart()
	}
	if left, _ := filepath.Glob(c.o.Dir + ".*"); len(left) > 0 {
		t.Errorf("left behind: %v", left)
	}
}

func TestRepairRefusesWhatWouldLoseBatches(t *testing.T) {
	c, other := newCopied(t, osfs.OS{}), newCopied(t, osfs.OS{})
	other.write(1)
	c.o.TailBytes = 16 << 10
	c.restart()
	for name, from := range map[string]kv.Source{"too old": c.upTo(10), "empty": c.upTo(0), "another history": other.upTo(300), "newer": other.upTo(301)} {
		if err := c.e.Repair(t.Context(), from); !errors.Is(err, fsapi.Stale) {
			t.Errorf("%s: %v", name, err)
		}
	}
	c.write(1)
	c.check(c.readAll())
}

// A scrub finds damage that no read meets.
func TestScrubFindsDamage(t *testing.T) {
	for _, pattern := range []string{"*.sst", "MANIFEST-*"} {
		c := newCopied(t, osfs.OS{})
		c.check(c.readAll()) // into the cache
		c.flip(pattern)
		c.check(c.readAll())
		if err := c.e.Scrub(t.Context()); !errors.Is(err, fsapi.Corrupt) || c.e.Stats().Damage == nil {
			t.Fatalf("%s: the scrub says %v", pattern, err)
		}
		c.check(c.e.Repair(t.Context(), c.upTo(300)))
		c.check(c.e.Scrub(t.Context()))
	}
}

func TestScrubOfAnUnpluggedDiskFindsNoDamage(t *testing.T) {
	fault := osfstest.NewFault(osfs.OS{}, nil)
	c := newCopied(t, fault)
	fault.SetRule(func(call osfstest.Call) (out osfstest.Outcome) {
		if call.Op == osfstest.OpRead && !isTable(call.Name) { // a compaction may be reading tables
			out.Err = syscall.EIO
		}
		return out
	})
	defer fault.SetRule(nil)
	if err := c.e.Scrub(t.Context()); !fsapi.IsInaccessible(err) || c.e.Stats().Damage != nil {
		t.Errorf("the scrub says %v", err)
	}
}

func TestUnreadableSectorIsDamageWhileItLasts(t *testing.T) {
	fault := osfstest.NewFault(osfs.OS{}, nil)
	c := newCopied(t, fault)
	fault.SetRule(func(call osfstest.Call) osfstest.Outcome {
		if call.Op == osfstest.OpRead && isTable(call.Name) {
			return osfstest.Outcome{Err: syscall.EIO}
		}
		return osfstest.Outcome{}
	})
	if c.readAll() == nil || c.e.Stats().Damage == nil || !errors.Is(c.e.Scrub(t.Context()), fsapi.Corrupt) {
		t.Fatalf("the engine says %v", c.e.Stats().Damage)
	}
	fault.SetRule(nil)
	c.check(c.e.Scrub(t.Context()))
	c.restart()
	c.check(errors.Join(c.e.Stats().Damage, c.readAll()))
}

// Damage in the synced part of the log is not taken for the end of the log, near it or far from it.
func TestDamagedLogIsRefused(t *testing.T) {
	for _, batches := range []int{12, 200} {
		c := newCopied(t, osfs.OS{})
		for range batches {
			c.write(1)
			c.check(c.e.Sync(t.Context()))
		}
		c.check(c.e.Close())
		logs, _ := filepath.Glob(filepath.Join(c.o.Dir, "*.log"))
		data, err := os.ReadFile(logs[len(logs)-1])
		c.check(err)
		data[4000] ^= 4
		c.check(os.WriteFile(logs[len(logs)-1], data, 0o600))
		if e, err := Open(c.o); !errors.Is(err, fsapi.Corrupt) {
			t.Errorf("%d batches: %v", batches, err)
			if err == nil {
				e.Close()
			}
		}
	}
}

func FuzzParseChunk(f *testing.F) {
	f.Add([]byte("\x00\x00\x00\x00\x01\x00\x09\x01\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00x"))
	f.Fuzz(func(t *testing.T, b []byte) {
		if size, _ := parseChunk(b, 1); size > len(b) {
			t.Fatalf("a chunk of %d bytes in %d", size, len(b))
		}
	})
}

// A manifest that has lost its last record no longer names the newest table, on which the WAL builds.
func TestShortManifestIsRefusedBeforeAnyWrite(t *testing.T) {
	c := newCopied(t, osfs.OS{})
	c.write(1)
	c.restart()
	c.write(1)
	c.check(c.e.Close())
	manifests, _ := filepath.Glob(filepath.Join(c.o.Dir, "MANIFEST-*"))
	name := manifests[len(manifests)-1]
	whole, err := os.ReadFile(name)
	c.check(err)
	// The first record lists the tables that the last start found. Its header has 7 bytes, with the length at 4.
	c.check(os.WriteFile(name, whole[:7+int(whole[4])+int(whole[5])<<8], 0))
	if _, err := Open(c.o); !errors.Is(err, fsapi.Corrupt) {
		t.Fatalf("Open says %v, want Corrupt", err)
	}
	c.check(os.WriteFile(name, whole, 0))
	c.e = c.Open(t)
	c.check(c.readAll())
}
