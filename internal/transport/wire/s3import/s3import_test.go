package s3import

import (
	"bytes"
	"crypto/sha256"
	"fmt"
	"testing"
)

func FuzzReadChange(f *testing.F) {
	f.Add([]byte(`{"action":"add","source":"s","version":{"id":"null","size":3},"parts":[1,2]}`))
	f.Add([]byte(`{"action":"add","source":"s","version":{"id":"null","size":3},"parts":[9223372036854775807,4]}`))
	f.Add([]byte(`{"action":"remove"}`))
	f.Fuzz(func(t *testing.T, line []byte) {
		header := fmt.Sprintf("%d %x", len(line), sha256.Sum256(line))
		body := bytes.NewBuffer(append(bytes.Clone(line), "content"...))
		c, err := ReadChange(body, header)
		if err != nil {
			return
		}
		if body.String() != "content" {
			t.Fatalf("left %q", body)
		}
		for _, n := range c.Parts {
			if n < 0 || n > c.Version.Size {
				t.Fatalf("a part of %d bytes in %d", n, c.Version.Size)
			}
		}
		if _, err := ReadChange(bytes.NewReader(append([]byte(" "), line...)), header); err == nil {
			t.Fatal("another description passes with the same header")
		}
	})
}
