package rest

import (
	"context"
	"regexp"
	"strconv"
	"strings"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/shell"
	"github.com/strakefs/strake/internal/vfs"
)

// volumeError attaches the request's volume to an error, so that inode numbers in it can be resolved.
type volumeError struct {
	volume string
	err    error
}

func (e *volumeError) Error() string { return e.err.Error() }
func (e *volumeError) Unwrap() error { return e.err }

// withVolume wraps err in a volumeError if req names a volume.
func withVolume[Req any](req Req, err error) error {
	if name := volumeField(&req); err != nil && name != nil {
		return &volumeError{*name, err}
	}
	return err
}

// inodeReference matches an inode number in an error message of the lower layers.
var inodeReference = regexp.MustCompile(`\b(?:inode|directory) (\d+)\b`)

// withPaths replaces the inode numbers in err's message with paths where it can. It leaves quoted text alone, which is
// user input.
func withPaths(ctx context.Context, fs vfs.FS, err error) error {
	if err == nil || !inodeReference.MatchString(err.Error()) {
		return err
	}
	parts := strings.Split(err.Error(), `"`)
	for i := 0; i < len(parts); i += 2 {
		parts[i] = inodeReference.ReplaceAllStringFunc(parts[i], func(found string) string {
			n, perr := strconv.ParseUint(inodeReference.FindStringSubmatch(found)[1], 10, 64)
			if perr != nil {
				return found
			}
			p, perr := vfs.PathOf(ctx, fs, fsapi.Ino(n))
			if perr != nil {
				return found
			}
			return p
		})
	}
	return fsapi.InField(fsapi.FieldOf(err), &fsapi.Error{Kind: fsapi.KindOf(err), Code: fsapi.CodeOf(err), Msg: strings.Join(parts, `"`)})
}

// volumeCommand matches the name of a command that works in one volume, where an error message advises it.
var volumeCommand = regexp.MustCompile(`(?:['(]|: )strake ` +
	`(?:(?:trash|snapshot|quota|retention) (?:list|restore|set|release)|replica forget|versions|ls)\b`)

// withVolumeFlag adds the request's volume to the commands that err advises. The lower layers do not know its name.
func withVolumeFlag(volume string, err error) error {
	if volume == "" || !volumeCommand.MatchString(err.Error()) {
		return err
	}
	flag := " --volume=" + shell.QuoteInline(volume)
	text := volumeCommand.ReplaceAllStringFunc(err.Error(), func(command string) string { return command + flag })
	return &rewordedError{text, err}
}

// rewordedError is an error with another message.
type rewordedError struct {
	text string
	err  error
}

func (e *rewordedError) Error() string { return e.text }
func (e *rewordedError) Unwrap() error { return e.err }
