package s3

import (
	"bufio"
	"errors"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/aws/aws-sdk-go-v2/service/s3"
	"github.com/aws/smithy-go"
	"github.com/aws/smithy-go/middleware"
)

const sdkFieldsFile = "testdata/sdkfields.txt"

// readVerdicts returns "handled", "refused" or "harmless" for each "Operation" or "Type.Field" in sdkFieldsFile.
func readVerdicts(t *testing.T) map[string]string {
	text, err := os.ReadFile(sdkFieldsFile)
	must(t, err)
	verdicts := map[string]string{}
	for line := range strings.Lines(strings.ReplaceAll(string(text), "\n\t", " ")) {
		entry, reason, _ := strings.Cut(line, "#")
		verdict, rest, _ := strings.Cut(strings.TrimSpace(entry), " ")
		if verdict == "" {
			continue
		}
		if verdict != "handled" && verdict != "refused" && (verdict != "harmless" || strings.TrimSpace(reason) == "") {
			t.Fatalf("want handled, refused, or harmless with a reason: %s", line)
		}
		owners, fields, hasFields := strings.Cut(rest, ":")
		for owner := range strings.FieldsSeq(owners) {
			if !hasFields {
				verdicts[owner] = verdict
			}
			for field := range strings.FieldsSeq(fields) {
				verdicts[owner+"."+field] = verdict
			}
		}
	}
	return verdicts
}

// allocate follows pointers and slices to a value that can be set, and creates those that are nil.
func allocate(v reflect.Value) reflect.Value {
	switch v.Kind() {
	case reflect.Pointer:
		v.Set(reflect.New(v.Type().Elem()))
		return allocate(v.Elem())
	case reflect.Slice:
		v.Set(reflect.MakeSlice(v.Type(), 1, 1))
		return allocate(v.Index(0))
	}
	return v
}

// setExample gives a field, and all fields below it, a value that asks for something.
func setExample(v reflect.Value) {
	switch v = allocate(v); {
	case v.Type() == reflect.TypeFor[time.Time]():
		v.Set(reflect.ValueOf(time.Now()))
	case v.Kind() == reflect.Struct:
		for i := range v.NumField() {
			if v.Field(i).CanSet() {
				setExample(v.Field(i))
			}
		}
	case v.Type().Name() == "ChecksumAlgorithm": // the SDK itself computes it
		v.SetString("CRC32")
	case v.Kind() == reflect.String:
		v.SetString("ON")
	case v.Kind() == reflect.Bool:
		v.SetBool(true)
	case v.CanInt():
		v.SetInt(1)
	}
}

// inProcess hands requests to a handler. It opens no connection, whichever host an operation derives.
type inProcess struct{ http.Handler }

func (p inProcess) Do(req *http.Request) (*http.Response, error) {
	var wire strings.Builder
	if err := req.Write(&wire); err != nil {
		return nil, err
	}
	received, err := http.ReadRequest(bufio.NewReader(strings.NewReader(wire.String())))
	if err != nil {
		return nil, err
	}
	w := httptest.NewRecorder()
	p.ServeHTTP(w, received)
	return w.Result(), nil
}

// sendField calls an operation with the field at path set, or none, and returns the server's error code.
func (r *rig) sendField(op reflect.Method, path []string) string {
	in := reflect.New(op.Type.In(2).Elem())
	for name, value := range map[string]string{"Bucket": "box", "Key": "k", "CopySource": "box/k", "UploadId": "id"} {
		if field := in.Elem().FieldByName(name); field.IsValid() {
			allocate(field).SetString(value)
		}
	}
	if body := in.Elem().FieldByName("Body"); body.IsValid() {
		body.Set(reflect.ValueOf(strings.NewReader("x")))
	}
	if field := in.Elem(); len(path) > 0 {
		for _, name := range path {
			field = allocate(field).FieldByName(name)
		}
		setExample(field)
	}
	option := func(o *s3.Options) {
		o.HTTPClient = inProcess{r.door}
		o.APIOptions = append(o.APIOptions, func(s *middleware.Stack) error {
			s.Initialize.Remove("OperationInputValidation") // other required fields are missing
			return nil
		})
	}
	out := op.Func.Call([]reflect.Value{reflect.ValueOf(r.Client), reflect.ValueOf(r.t.Context()), in, reflect.ValueOf(option)})
	err, _ := out[1].Interface().(error)
	if e, ok := errors.AsType[smithy.APIError](err); ok {
		return e.ErrorCode()
	}
	if err != nil {
		r.t.Errorf("%s %v: %v", op.Name, path, err)
	}
	return ""
}

// Every operation and input field of the linked SDK has a verdict, so a newer SDK fails until its additions have
// been considered. The test sends each field by itself, and expects NotImplemented exactly for the refused ones.
func TestSDKFields(t *testing.T) {
	r := newRig(t)
	verdicts, used := readVerdicts(t), map[string]bool{}
	check := func(op reflect.Method, path []string, verdict string) {
		if op.Name == "DeleteBucket" {
			r.put("k", "keeps the bucket")
		}
		if code := r.sendField(op, path); (code == "NotImplemented") != (verdict == "refused") {
			t.Errorf("%s %v is listed as %s, and gets %q", op.Name, path, verdict, code)
		}
	}
	var walk func(op reflect.Method, path []string, owner string, fields reflect.Type)
	walk = func(op reflect.Method, path []string, owner string, fields reflect.Type) {
		for _, f := range reflect.VisibleFields(fields) {
			if !f.IsExported() {
				continue
			}
			name, below := owner+"."+f.Name, append(slices.Clip(path), f.Name)
			if verdicts[name] == "" && len(path) == 0 {
				name = "*." + f.Name
			}
			used[name] = true
			inner := allocate(reflect.New(f.Type).Elem()).Type()
			switch verdict := verdicts[name]; {
			case verdict == "":
				t.Errorf("%s.%s has no verdict: implement or refuse it, and add it to %s", owner, f.Name, sdkFieldsFile)
			case inner.Kind() == reflect.Interface && inner != reflect.TypeFor[io.Reader]():
				t.Errorf("%s is a union, whose members this test cannot find", name)
			case verdict != "refused" && inner.Kind() == reflect.Struct && inner != reflect.TypeFor[time.Time]():
				walk(op, below, inner.Name(), inner)
			default:
				check(op, below, verdict)
			}
		}
	}
	for op := range reflect.TypeOf(r.Client).Methods() {
		if !op.Type.IsVariadic() { // Options
			continue
		}
		used[op.Name] = true
		switch verdicts[op.Name] {
		case "":
			t.Errorf("%s has no verdict: implement or refuse it, and add it to %s", op.Name, sdkFieldsFile)
		case "refused":
			check(op, nil, "refused")
		case "handled":
			walk(op, nil, op.Name, op.Type.In(2).Elem())
		}
	}
	for name := range verdicts {
		if !used[name] {
			t.Errorf("%s lists %s, which the SDK does not have", sdkFieldsFile, name)
		}
	}
}
