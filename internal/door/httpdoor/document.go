package httpdoor

import (
	"bytes"
	"context"
	"encoding/xml"
	"errors"
	"io"
	"net/http"
	"time"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/transport/window"
)

// A document is a request body that is read into memory and parsed, unlike the content of a file.
const (
	unit          = 16 << 10         // granularity of accounting in bytes; a request's first unit is free
	unitTimeout   = time.Minute      // for a client to send one unit
	memoryTimeout = 30 * time.Second // for a request to get memory
	parsers       = 2                // documents larger than a unit that are parsed at a time

	maxNesting    = 100      // levels of XML or JSON
	maxTag        = 64 << 10 // bytes of an XML tag with its attributes
	maxContainers = 1 << 15  // objects and arrays of a JSON document
	maxValues     = 1 << 18  // values of a JSON document
)

// Budget bounds the memory of all documents that are received or in use at a time. Memory is
// taken as bytes arrive, so a client that announces much and sends little holds little. Safe for
// concurrent use.
type Budget struct {
	units chan struct{}
	// overdraft lets one request exceed the budget. Otherwise partly received requests could deadlock.
	overdraft chan struct{}
	parsing   chan struct{}
	transfers *window.Pool // see Borrow
}

// NewBudget makes a budget of size bytes for documents, and of transfers bytes for Borrow.
func NewBudget(size, transfers int) *Budget {
	return &Budget{make(chan struct{}, size/unit), make(chan struct{}, 1), make(chan struct{}, parsers), window.NewPool(transfers)}
}

// take waits for n units, which the request holds until it is answered.
func (x *exchange) take(ctx context.Context, n int) error {
	if x == nil || x.Bodies == nil {
		return nil
	}
	for ; n > 0 && !x.overdrawn; n-- {
		select {
		case x.Bodies.units <- struct{}{}:
			x.units++
			continue
		default:
		}
		select {
		case x.Bodies.units <- struct{}{}:
			x.units++
		case x.Bodies.overdraft <- struct{}{}:
			x.overdrawn = true
		case <-ctx.Done():
			return contextError(ctx)
		case <-time.After(memoryTimeout):
			return fsapi.Errorf(fsapi.Busy, "the server is receiving too many large requests: try again, or send fewer at a time")
		}
	}
	return nil
}

func (x *exchange) release() {
	for range x.units {
		<-x.Bodies.units
	}
	if x.overdrawn {
		<-x.Bodies.overdraft
	}
}

func contextError(ctx context.Context) error {
	return fsapi.Wrap(fsapi.KindOf(ctx.Err()), ctx.Err(), "the request has ended")
}

// ReadDocument reads body into memory, charged to the server's Budget. body is r.Body or a decoder over it.
// Call it only after authorizing the client. It fails with fsapi.TooBig beyond limit bytes, with fsapi.Busy if
// no memory becomes free in time, or with the read error.
func ReadDocument(r *http.Request, body io.Reader, limit int) ([]byte, error) {
	x := exchangeOf(r.Context())
	deadline := func(time.Time) error { return nil }
	if x != nil && r.ContentLength != 0 {
		deadline = http.NewResponseController(x.w).SetReadDeadline
	}
	defer func() { _ = deadline(time.Time{}) }() // fails only if deadlines are unsupported
	size := limit + 1
	if r.ContentLength >= 0 && r.ContentLength < int64(limit) {
		size = int(r.ContentLength) + 1 // the extra byte detects io.EOF without growing the buffer
	}
	b := make([]byte, 0, min(size, unit))
	for {
		if len(b) == cap(b) {
			next := min(max(2*len(b), unit), limit+1)
			if len(b) < size {
				next = min(next, size)
			}
			if err := x.take(r.Context(), (next-1)/unit-(len(b)-1)/unit); err != nil {
				return nil, err
			}
			b = append(make([]byte, 0, next), b...)
		}
		_ = deadline(time.Now().Add(unitTimeout))
		if len(b) > 0 && r.Context().Err() != nil { // the new deadline may have overwritten that of AbortOnRevoke
			return nil, contextError(r.Context())
		}
		n, err := Fill(body, b[len(b):min(cap(b), len(b)+unit)])
		switch b = b[:len(b)+n]; {
		case len(b) > limit:
			return nil, fsapi.Errorf(fsapi.TooBig, "the body has more than %d bytes", limit)
		case errors.Is(err, io.EOF):
			return b, nil
		case err != nil:
			return nil, err
		}
	}
}

// parseLimited runs check and then parse. Parsing needs several times the document's size in memory, so only a
// few large documents are parsed at a time.
func parseLimited(ctx context.Context, size int, check, parse func() error) error {
	if x := exchangeOf(ctx); size > unit && x != nil && x.Bodies != nil {
		select {
		case x.Bodies.parsing <- struct{}{}:
			defer func() { <-x.Bodies.parsing }()
		case <-ctx.Done():
			return contextError(ctx)
		}
	}
	if err := check(); err != nil {
		return err
	}
	return parse()
}

// ParseXML checks b against the limits and then calls parse, which decodes it. It returns fsapi.Invalid if b is
// nested too deeply, has a huge tag, or has more than maxNodes elements and attributes. Syntax errors are left
// to parse.
func ParseXML(ctx context.Context, b []byte, maxNodes int, parse func() error) error {
	return parseLimited(ctx, len(b), func() error { return checkXML(b, maxNodes) }, parse)
}

func checkXML(b []byte, maxNodes int) error {
	d := xml.NewDecoder(bytes.NewReader(b))
	for depth, nodes := 0, 0; ; {
		if hugeTag(b[d.InputOffset():]) { // the decoder collects all attributes before it returns
			return fsapi.Errorf(fsapi.Invalid, "an XML tag has more than %d bytes", maxTag)
		}
		t, err := d.RawToken()
		if err != nil {
			return nil // io.EOF, or a syntax error that parse will report
		}
		switch t := t.(type) {
		case xml.StartElement:
			depth, nodes = depth+1, nodes+1+len(t.Attr)
		case xml.EndElement:
			depth = max(depth-1, 0)
		case xml.Comment, xml.ProcInst, xml.Directive:
			nodes++
		}
		if depth > maxNesting {
			return fsapi.Errorf(fsapi.Invalid, "the XML is nested more than %d levels deep", maxNesting)
		}
		if nodes > maxNodes {
			return fsapi.Errorf(fsapi.Invalid, "the XML has more than %d elements and attributes", maxNodes)
		}
	}
}

// hugeTag reports whether b begins with a tag of more than maxTag bytes.
func hugeTag(b []byte) bool {
	if len(b) <= maxTag || b[0] != '<' || b[1] == '!' || b[1] == '?' {
		return false
	}
	var quote byte
	for _, c := range b[:maxTag] {
		switch {
		case quote == 0 && c == '>':
			return false
		case quote == 0 && (c == '"' || c == '\''):
			quote = c
		case c == quote:
			quote = 0
		}
	}
	return true
}

// ParseJSON is like ParseXML for JSON. It limits the number of values, because the three bytes "{}," can decode
// to a struct of hundreds of bytes.
func ParseJSON(ctx context.Context, b []byte, parse func() error) error {
	return parseLimited(ctx, len(b), func() error { return checkJSON(b) }, parse)
}

func checkJSON(b []byte) error {
	depth, containers, values, quoted := 0, 0, 0, false
	for i := 0; i < len(b); i++ {
		switch c := b[i]; {
		case c == '"':
			quoted = !quoted
		case quoted && c == '\\':
			i++
		case quoted:
		case c == '{' || c == '[':
			containers++
			if depth++; depth > maxNesting {
				return fsapi.Errorf(fsapi.Invalid, "the JSON is nested more than %d levels deep", maxNesting)
			}
		case c == '}' || c == ']':
			depth--
		case c == ',':
			values++
		}
	}
	if containers > maxContainers || values > maxValues {
		return fsapi.Errorf(fsapi.Invalid,
			"the JSON has more than %d objects and arrays, or more than %d values: split the request", maxContainers, maxValues)
	}
	return nil
}
