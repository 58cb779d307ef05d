package textfile

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"strings"
	"unicode/utf8"
)

// JSONError prefixes err with a line number. err comes from decoding the JSON value at offset from in text. If
// it has no position, the value's first line is used.
func JSONError(text []byte, from int, err error) error {
	at := from
	if e, ok := errors.AsType[*json.SyntaxError](err); ok {
		end := min(from+int(e.Offset), len(text)) // of the offending character
		_, size := utf8.DecodeLastRune(text[:end])
		at = end - size
		_, context, quoted := strings.Cut(e.Error(), "' ")
		if name := NameNonASCII(text, at); quoted && name != "" { // it may be invisible, or look like ASCII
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
