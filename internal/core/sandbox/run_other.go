//go:build !linux || !(amd64 || arm64)

package sandbox

import (
	"context"
	"fmt"
	"io"
	"os"
)

var errSystem = fmt.Errorf("%w: that needs Linux on amd64 or arm64", ErrUnavailable)

// Main does nothing on this system.
func Main() {}

// NewInput fails with ErrUnavailable.
func NewInput() (*os.File, error) { return nil, errSystem }

// Run fails with ErrUnavailable.
func (*Command) Run(context.Context, func(io.Reader) error) error { return errSystem }
