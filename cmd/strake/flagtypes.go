package main

import (
	"errors"
	"reflect"
	"strings"
	"time"

	"github.com/alecthomas/kong"

	"github.com/strakefs/strake/internal/client/connection"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/units"
)

// sizeFlag is a flag of bytes: see units.ParseSize.
type sizeFlag = units.Size

// rateFlag is a flag of bytes per second.
type rateFlag = units.Rate

// timeFlag is a flag for a point in time: see units.ParseMoment.
type timeFlag struct{ time.Time }

// UnmarshalText parses a date or time, by default in the local zone.
func (f *timeFlag) UnmarshalText(text []byte) (err error) {
	f.Time, err = units.ParseMoment(string(text), time.Local)
	return err
}

// probabilityFlag is a flag such as "0.05" or "5%".
type probabilityFlag float64

// UnmarshalText reads a probability.
func (f *probabilityFlag) UnmarshalText(text []byte) error {
	v, err := units.ParseNumber(string(text))
	if err != nil || !(v >= 0 && v < 1) { // refuses NaN, too
		return fsapi.Errorf(fsapi.Invalid, "%q is not a probability such as 5%% or 0.05", text)
	}
	*f = probabilityFlag(v)
	return nil
}

// fractionalRate is a rate in bytes per second that may be less than one.
type fractionalRate float64

// parseFractionalRate reads a plain number, or a rate.
func parseFractionalRate(text string) (fractionalRate, error) {
	if v, err := units.ParseNumber(text); err == nil && !strings.Contains(text, "%") {
		return fractionalRate(v), nil
	}
	r, err := units.ParseRate(text)
	return fractionalRate(r), err
}

// mappers makes kong parse flags and arguments with package units. For a value that is valid but probably a typo,
// a warning is appended to warnings: see confirmValues.
func mappers(warnings *[]string) kong.Option {
	withWarning := func(check func(string) string, read kong.MapperFunc) kong.MapperFunc {
		return func(ctx *kong.DecodeContext, target reflect.Value) error {
			if d := check(ctx.Scan.Peek().String()); d != "" {
				if ctx.Value.Flag != nil {
					d = "--" + ctx.Value.Name + ": " + d
				}
				*warnings = append(*warnings, d)
			}
			return read(ctx, target)
		}
	}
	return kong.OptionFunc(func(k *kong.Kong) error {
		for _, o := range []kong.Option{
			typeMapper[time.Duration](parseWith("time", units.ParseTime)),
			typeMapper[float64](parseWith("number", units.ParseNumber)),
			typeMapper[sizeFlag](withWarning(units.SizeDoubt, parseWith("size", units.ParseSize))),
			typeMapper[rateFlag](withWarning(units.RateDoubt, parseWith("rate", units.ParseRate))),
			typeMapper[fractionalRate](withWarning(units.RateDoubt, parseWith("rate", parseFractionalRate))),
			kong.TypeMapper(reflect.TypeFor[bool](), boolMapper{}),
			kong.NamedMapper("code", kong.MapperFunc(codeValue)),
			kong.KindMapper(reflect.String, withWarning(units.TimetableDoubt, stringValue)),
			kong.NamedMapper("path", kong.MapperFunc(pathValue)),
		} {
			if err := o.Apply(k); err != nil {
				return err
			}
		}
		return nil
	})
}

// popValue returns the exact bytes of the next value on the command line. Names need not be UTF-8.
func popValue(ctx *kong.DecodeContext, what string) (string, error) {
	t, err := ctx.Scan.PopValue(what)
	return t.String(), err
}

// typeMapper registers a mapper for T and *T. For the pointer, kong would prefer its UnmarshalText.
func typeMapper[T any](read kong.MapperFunc) kong.Option {
	indirect := kong.MapperFunc(func(ctx *kong.DecodeContext, target reflect.Value) error { return read(ctx, reflect.Indirect(target)) })
	return kong.OptionFunc(func(k *kong.Kong) error {
		return errors.Join(kong.TypeMapper(reflect.TypeFor[T](), read).Apply(k), kong.TypeMapper(reflect.TypeFor[*T](), indirect).Apply(k))
	})
}

// parseWith adapts a parse function to kong. what names the expected value in errors.
func parseWith[T any](what string, parse func(string) (T, error)) kong.MapperFunc {
	return func(ctx *kong.DecodeContext, target reflect.Value) error {
		text, err := popValue(ctx, what)
		if err != nil {
			return err
		}
		v, err := parse(text)
		target.Set(reflect.ValueOf(v))
		return err
	}
}

// boolMapper reads --flag and --flag=VALUE.
type boolMapper struct{}

// IsBool implements kong.BoolMapper.
func (boolMapper) IsBool() bool { return true }

// Decode implements kong.Mapper.
func (boolMapper) Decode(ctx *kong.DecodeContext, target reflect.Value) error {
	if ctx.Scan.Peek().Type == kong.FlagValueToken {
		return parseWith("true or false", units.ParseBool)(ctx, target)
	}
	target.SetBool(true)
	return nil
}

// stringValue reads a text. Keywords, timetables and the URLs of buckets become canonical.
func stringValue(ctx *kong.DecodeContext, target reflect.Value) error {
	text, err := popValue(ctx, "string")
	switch ctx.Value.Name {
	case "alert-format", "door", "hash", "kind", "layer", "one-copy", "provider", "role", "tier":
		text = units.Keyword(text)
	case "bucket", "drive", "from", "history", "path", "to":
		text = units.BucketURL(text)
	case "rate-schedule":
		text = units.CanonicalTimetable(text)
	}
	if ctx.Value.Enum != "" {
		text = units.Keyword(text)
	}
	target.SetString(text)
	return err
}

// codeValue reads a pairing code, whose groups may be separate arguments.
func codeValue(ctx *kong.DecodeContext, target reflect.Value) error {
	text, err := popValue(ctx, "code")
	for err == nil && ctx.Scan.Peek().IsValue() && connection.ContinuesCode(text, ctx.Scan.Peek().String()) {
		text += ctx.Scan.Pop().String()
	}
	target.SetString(text)
	return err
}

// pathValue reads a local path and makes it absolute. It keeps "", and "-" for standard input or output.
func pathValue(ctx *kong.DecodeContext, target reflect.Value) error {
	text, err := popValue(ctx, "file")
	if err != nil {
		return err
	}
	if text != "-" && text != "" {
		text = kong.ExpandPath(text)
	}
	target.SetString(text)
	return nil
}
