package ssec

import (
	"bytes"
	"errors"
	"math/rand/v2"
	"os"
	"slices"
	"testing"
)

const client = "0123456789abcdef0123456789abcdef"

func pattern(n int) []byte {
	b := make([]byte, n)
	for i := range b {
		b[i] = byte(i % 251)
	}
	return b
}

// encrypt makes a file of parts of the pattern, which it writes in uneven pieces.
func encrypt(t testing.TB, sizes ...int) (file, text []byte) {
	key, total := NewKey([]byte(client)), 0
	for _, n := range sizes {
		total += n
	}
	text = pattern(total)
	var body bytes.Buffer
	var parts []Part
	rest := text
	for i, n := range sizes {
		w := key.NewWriter(&body)
		for piece := range slices.Chunk(rest[:n], []int{40_000, 3 * chunkSize, chunkSize + 1}[i%3]) {
			w.Write(piece)
		}
		part, err := w.Finish()
		if err != nil {
			t.Fatal(err)
		}
		parts, rest = append(parts, part), rest[n:]
	}
	return append(key.Signer().Header(parts...), body.Bytes()...), text
}

func decrypt(file []byte, key string) ([]byte, error) {
	o, err := Open(bytes.NewReader(file), int64(len(file)), []byte(key))
	if err != nil {
		return nil, err
	}
	text := make([]byte, o.Size)
	_, err = o.NewReader().Read(bytes.NewReader(file), text, 0)
	return text, err
}

// Every release must decrypt this file, which a second implementation of docs/internals/formats.md wrote.
// Its parts have 65,636, 0 and 7 bytes.
func TestFormat1(t *testing.T) {
	file, err := os.ReadFile("testdata/object-1.bin")
	if err != nil {
		t.Fatal(err)
	}
	if text, err := decrypt(file, client); err != nil || !bytes.Equal(text, pattern(65_643)) {
		t.Fatalf("%d bytes, %v", len(text), err)
	}
	o, _ := Open(bytes.NewReader(file), int64(len(file)), []byte(client))
	if got := o.Key.Reveal("s2qSObsPiri4Nd/6qM3j6H443D76grjhwA/fa7zyu9Md8e1l"); got != "NhCmhg==" {
		t.Errorf("the checksum is %q", got)
	}
	if got := o.Key.ETag([]byte("md5")); got != "a5bf6b1ba3bcd84fcbcffb2f1a926dd0" {
		t.Errorf("the tag is %s", got)
	}
	if _, err := decrypt(file, client[1:]+"x"); !errors.Is(err, ErrWrongKey) {
		t.Errorf("with another key: %v", err)
	}
}

func TestRanges(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	for _, sizes := range [][]int{
		{0}, {1}, {chunkSize - 1}, {chunkSize}, {chunkSize + 1}, {2 * chunkSize, 0, 3*chunkSize + 5, 1, 0}, slices.Repeat([]int{3}, 200),
	} {
		file, text := encrypt(t, sizes...)
		if got, err := decrypt(file, client); err != nil || !bytes.Equal(got, text) {
			t.Fatalf("parts of %v: %d bytes, %v", sizes, len(got), err)
		}
		o, _ := Open(bytes.NewReader(file), int64(len(file)), []byte(client))
		r := o.NewReader()
		for range 50 {
			off, p := random.IntN(len(text)+1), make([]byte, random.IntN(len(text)+2))
			needed := file[:o.StoredEnd(int64(off+len(p)))]
			n, err := r.Read(bytes.NewReader(needed), p, int64(off))
			if err != nil || !bytes.Equal(p[:n], text[off:min(off+len(p), len(text))]) {
				t.Fatalf("parts of %v, %d bytes at %d: %d bytes, %v", sizes, len(p), off, n, err)
			}
		}
	}
}

func TestEveryChangeIsAnError(t *testing.T) {
	refused := func(what string, file []byte) {
		t.Helper()
		if _, err := decrypt(file, client); err == nil {
			t.Fatalf("%s: no error", what)
		}
	}
	file, _ := encrypt(t, 20, 20)
	for i := range file {
		flipped := slices.Clone(file)
		flipped[i] ^= 1
		refused("a flipped bit", flipped)
		refused("a cut", file[:i])
	}
	head, other := HeaderSize(2), func() []byte { b, _ := encrypt(t, 20, 20); return b }()
	refused("one more byte", append(slices.Clone(file), 0))
	refused("swapped parts", slices.Concat(file[:head], file[head+36:], file[head:head+36]))
	refused("a part of another object", slices.Concat(file[:head+36], other[head+36:]))
	file, _ = encrypt(t, 2*chunkSize)
	head = HeaderSize(1)
	refused("swapped chunks", slices.Concat(file[:head], file[head+sealedSize:][:sealedSize], file[head:][:sealedSize], file[head+2*sealedSize:]))
}

// FuzzOpen: whatever decrypts is what was encrypted. Signed, the input is also a header whose HMAC is right,
// as the owner of a key could write one.
func FuzzOpen(f *testing.F) {
	for _, sizes := range [][]int{{0}, {100}, {5, 0, 9}} {
		file, _ := encrypt(f, sizes...)
		f.Add(file, false)
		f.Add(file, true)
	}
	f.Add(NewKey([]byte(client)).Signer().Header(Part{ID: make([]byte, idSize), Size: 1<<63 - 1}), true)
	f.Fuzz(func(t *testing.T, file []byte, signed bool) {
		file = slices.Clone(file)
		if header, err := readHeader(bytes.NewReader(file), int64(len(file))); err == nil && signed {
			n := len(header) - 32
			copy(file[n:], mac(extract([]byte(client), header[len(magic):][:saltSize]).expand("header"), header[:n]))
		}
		if text, err := decrypt(file, client); err == nil && !signed && !bytes.Equal(text, pattern(len(text))) {
			t.Errorf("decrypted %x", text)
		}
	})
}
