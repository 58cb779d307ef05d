package tikv

import (
	"bytes"
	"testing"
	"time"
)

func FuzzHead(f *testing.F) {
	h := head{epoch: 3, writer: writerID{1, 2}, since: time.Unix(5, 6), writerName: "here"}
	f.Add(h.encode())
	f.Add([]byte("STKV2"))
	f.Fuzz(func(t *testing.T, b []byte) {
		if h, err := decodeHead(b); err == nil && !bytes.Equal(h.encode(), b) {
			t.Errorf("%x is read as %+v, which is written as %x", b, h, h.encode())
		}
	})
}

func FuzzLongRef(f *testing.F) {
	f.Add(longRef{longID{7, 1}, 1 << 20}.append(nil))
	f.Fuzz(func(t *testing.T, b []byte) {
		r, err := decodeLongRef(b)
		if err == nil && !bytes.Equal(r.append(nil), b) {
			t.Errorf("%x is read as %+v, which is written as %x", b, r, r.append(nil))
		}
		if err == nil && len(keyspace{}.pieceKeys(r)) != int(r.size+pieceBytes-1)/pieceBytes {
			t.Errorf("%d pieces of %d bytes", len(keyspace{}.pieceKeys(r)), r.size)
		}
	})
}

func FuzzObject(f *testing.F) {
	f.Add((&objectRecord{mark: [16]byte{1}, modified: time.Unix(5, 6), size: 7}).encode())
	f.Fuzz(func(t *testing.T, b []byte) {
		if o, err := decodeObject(b); err == nil && !bytes.Equal(o.encode(), b) {
			t.Errorf("%x is read as %+v, which is written as %x", b, o, o.encode())
		}
	})
}

func FuzzURL(f *testing.F) {
	f.Add("tikv://pd1:2379,pd2/name")
	f.Add("tikv://[::1]:2379/a/b")
	f.Fuzz(func(t *testing.T, raw string) {
		a, err := ParseURL(raw)
		if err != nil {
			return
		}
		if again, err := ParseURL(a.String()); err != nil || again.String() != a.String() {
			t.Errorf("%q is %q, which is %q, %v", raw, a, again, err)
		}
	})
}

func TestURL(t *testing.T) {
	for raw, want := range map[string]string{
		"tikv://pd1:2379,pd2:2379/store": "tikv://pd1:2379,pd2:2379/store",
		"tikv://pd1/a/b/":                "tikv://pd1:2379/a/b",
		"tikv://[::1]/x":                 "tikv://[::1]:2379/x",
		"tikv://pd1:2379":                "",
		"tikv://pd1:2379/":               "",
		"tikv:///x":                      "",
		"tikv://pd1:0/x":                 "",
		"tikv://user@pd1/x":              "",
		"tikv://pd1/x?y":                 "",
		"s3://pd1/x":                     "",
	} {
		a, err := ParseURL(raw)
		if got := a.String(); (err == nil) != (want != "") || err == nil && got != want {
			t.Errorf("%s is %s, %v; want %q", raw, got, err, want)
		}
	}
}
