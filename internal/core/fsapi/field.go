package fsapi

import "errors"

// fieldError is an error about one field of a request.
type fieldError struct {
	field string
	err   error
}

func (e *fieldError) Error() string { return e.err.Error() }
func (e *fieldError) Unwrap() error { return e.err }

// InField marks err as caused by one field of a request, named as in JSON, so that a form can show it
// there. The text and kind stay, and so does nil. An empty field marks nothing.
func InField(field string, err error) error {
	if err == nil || field == "" {
		return err
	}
	return &fieldError{field, err}
}

// FieldOf returns the outermost field that InField gave err; "" if there is none.
func FieldOf(err error) string {
	if e, ok := errors.AsType[*fieldError](err); ok {
		return e.field
	}
	return ""
}
