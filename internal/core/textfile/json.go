package textfile

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"strings"
)

// JSONError prefixes err with a line number. err comes from decoding the JSON value at offset from in text. If
// it has no position, the value's first line is used.
func JSONError(text []byte, from int, err error) error {
	at := from
	if e, ok := errors.AsType[*json.SyntaxError](err); ok {
		at += int(e.Offset) - 1
		if name := NameNonASCII(text, at); name != "" { // encoding/json names its first byte
			_, context, _ := strings.Cut(e.Error(), "' ")
			err = fmt.Errorf("invalid character %s %s", name, context)
		}
	} else if e, ok := errors.AsType[*json.UnmarshalTypeError](err); ok {
		at += int(e.Offset) - 1
	} else if name, ok := strings.CutPrefix(err.Error(), "json: unknown field "); ok { // it has no type, and no offset
		at += max(0, bytes.Index(text[from:], []byte(name)))
	} else if errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) {
		at, err = len(TrimEnd(text)), errors.New("its JSON ends too early, as if a bracket were missing")
	}
	return fmt.Errorf("line %d: %w", 1+bytes.Count(text[:min(max(at, 0), len(text))], []byte("\n")), err)
}
