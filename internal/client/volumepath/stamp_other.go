//go:build !linux && !darwin

package volumepath

import "errors"

func stampOf(string) stamp { return stamp{err: errors.ErrUnsupported} }
