package main

import (
	"bytes"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
)

// The files of the scattered groups, in bytes.
const (
	scatteredSize = 32 << 20
	torrentPiece  = 32 << 10
	databasePage  = 8 << 10
)

// scatteredGroups count the GETs that a file in a bucket costs, against those of one that was written
// from start to end.
func scatteredGroups() (set []group) {
	for _, f := range []struct {
		name, what string
		write      func(f *os.File, data []byte) error
	}{
		{"torrent", "written in pieces of 32 KiB in random order", writeTorrent},
		{"database", "with as many random writes of 8 KiB as it has pages", writeDatabase},
	} {
		set = append(set, group{
			name: f.name,
			pair: func(o *options) [2]*subject {
				return [2]*subject{
					{name: ownName, command: o.serve, work: countGets(f.name, f.write)},
					{name: referenceName, command: o.serve, work: countGets(f.name, writePlain)},
				}
			},
			measures: []measure{
				{name: f.name + "-read", what: "cold sequential read of 32 MiB in a bucket, " + f.what + ", against a plain file", unit: "GETs", max: 3},
				{name: f.name + "-scrub", what: "deep scrub of it", unit: "GETs", max: 3},
				{name: f.name + "-evict", what: "its eviction from the hot tier", unit: "GETs", max: 3},
			},
		})
	}
	return set
}

func writePlain(f *os.File, data []byte) error {
	_, err := f.WriteAt(data, 0)
	return errors.Join(err, f.Sync())
}

func writeTorrent(f *os.File, data []byte) error {
	pieces := rand.New(rand.NewPCG(1, 1)).Perm(len(data) / torrentPiece)
	return writePieces(f, data, pieces, torrentPiece, 128)
}

func writeDatabase(f *os.File, data []byte) error {
	if err := writePlain(f, data); err != nil {
		return err
	}
	r, pages := rand.New(rand.NewPCG(1, 1)), make([]int, len(data)/databasePage)
	for i := range pages {
		pages[i] = r.IntN(len(pages))
	}
	return writePieces(f, data, pages, databasePage, 32)
}

// writePieces changes and writes the pieces with those numbers, with an fsync after so many.
func writePieces(f *os.File, data []byte, pieces []int, size, perSync int) error {
	for i, n := range pieces {
		piece := data[n*size:][:size]
		stamp(piece, len(data)+i)
		if _, err := f.WriteAt(piece, int64(n*size)); err != nil {
			return err
		}
		if (i+1)%perSync == 0 {
			if err := f.Sync(); err != nil {
				return err
			}
		}
	}
	return f.Sync()
}

// countGets is the work of a scattered group on a file that write makes. The file is not defragmented.
func countGets(name string, write func(f *os.File, data []byte) error) func(m *machine) error {
	return func(m *machine) error {
		data := noise(scatteredSize)
		if err := fillBucket(m, data, write); err != nil {
			return err
		}
		command := func(args ...string) func() error {
			return func() error {
				_, err := m.strake(args...)
				return err
			}
		}
		if err := gets(m, name+"-evict", command("evict", "/")); err != nil {
			return err
		}
		if err := m.stop(); err != nil {
			return err
		}
		if err := m.start(); err != nil {
			return err
		}
		if err := gets(m, name+"-read", func() error { return sameFile(m.path("file"), data) }); err != nil {
			return err
		}
		return gets(m, name+"-scrub", command("job", "start", "--wait", "scrub", "deep", "bucket"))
	}
}

// fillBucket makes a file, and waits until a bucket has a copy. A directory stands in for the
// provider: only requests are counted.
func fillBucket(m *machine, data []byte, write func(f *os.File, data []byte) error) error {
	bucket := m.dir + "/bucket"
	if err := os.Mkdir(bucket, 0o755); err != nil {
		return err
	}
	if _, err := m.strake("drive", "add", "bucket", "file://"+bucket, "--tier", "cold"); err != nil {
		return err
	}
	if _, err := m.strake("policy", "set", "/", "copies=hot:1:evictable,cold:1"); err != nil {
		return err
	}
	f, err := os.Create(m.path("file"))
	if err != nil {
		return err
	}
	if err := errors.Join(write(f, data), f.Close()); err != nil {
		return err
	}
	if _, err := m.strake("gc"); err != nil { // small writes are still in the journal
		return err
	}
	_, err = m.strake("flush", "--copies")
	return err
}

func sameFile(name string, data []byte) error {
	f, err := os.Open(name)
	if err != nil {
		return err
	}
	defer func() { _ = f.Close() }()
	got := make([]byte, 128<<10) // as cat reads
	for at := 0; at < len(data); at += len(got) {
		if _, err := f.ReadAt(got, int64(at)); err != nil {
			return err
		}
		if !bytes.Equal(got, data[at:][:len(got)]) {
			return fmt.Errorf("%s differs at %d", name, at)
		}
	}
	return nil
}

// gets notes how many GETs fn makes of the bucket: some, or the data was not there.
func gets(m *machine, measure string, fn func() error) error {
	n, err := growth(m, "object_gets_total", fn)
	if err == nil && n == 0 {
		err = fmt.Errorf("%s did not read the bucket", measure)
	}
	m.value(measure, n)
	return err
}
