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

// timeFlag is a moment flag: see units.ParseMoment.
type timeFlag struct{ time.Time }

// UnmarshalText reads a moment.
func (f *timeFlag) UnmarshalText(text []byte) (err error) {
	f.Time, err = units.ParseMoment(string(text), time.Local)
	return err
}

// chance is a probability: "0.05" or "5%".
type chance float64

// UnmarshalText reads a probability.
func (f *chance) UnmarshalText(text []byte) error {
	v, err := units.ParseNumber(string(text))
	if err != nil || !(v >= 0 && v < 1) { // refuses NaN, too
		return fsapi.Errorf(fsapi.Invalid, "%q is not a probability such as 5%% or 0.05", text)
	}
	*f = chance(v)
	return nil
}

// flow is a rate that may be less than one byte per second.
type flow float64

// parseFlow reads a plain number, or a rate.
func parseFlow(text string) (flow, error) {
	if v, err := units.ParseNumber(text); err == nil && !strings.Contains(text, "%") {
		return flow(v), nil
	}
	r, err := units.ParseRate(text)
	return flow(r), err
}

// mappers read what flags and arguments hold with the parsers of package units. They add to doubts what is probably a slip.
func mappers(doubts *[]string) kong.Option {
	doubted := func(doubt func(string) string, read kong.MapperFunc) kong.MapperFunc {
		return func(ctx *kong.DecodeContext, target reflect.Value) error {
			if d := doubt(ctx.Scan.Peek().String()); d != "" {
				if ctx.Value.Flag != nil {
					d = "--" + ctx.Value.Name + ": " + d
				}
				*doubts = append(*doubts, d)
			}
			return read(ctx, target)
		}
	}
	return kong.OptionFunc(func(k *kong.Kong) error {
		for _, o := range []kong.Option{
			typeMapper[time.Duration](parsed("time", units.ParseTime)),
			typeMapper[float64](parsed("number", units.ParseNumber)),
			typeMapper[sizeFlag](doubted(units.SizeDoubt, parsed("size", units.ParseSize))),
			typeMapper[rateFlag](doubted(units.RateDoubt, parsed("rate", units.ParseRate))),
			typeMapper[flow](doubted(units.RateDoubt, parsed("rate", parseFlow))),
			kong.TypeMapper(reflect.TypeFor[bool](), boolMapper{}),
			kong.NamedMapper("code", kong.MapperFunc(codeValue)),
			kong.KindMapper(reflect.String, doubted(units.TimetableDoubt, stringValue)),
			kong.NamedMapper("path", kong.MapperFunc(pathValue)),
		} {
			if err := o.Apply(k); err != nil {
				return err
			}
		}
		return nil
	})
}

// word is the next value of a command line, byte for byte: names need not be UTF-8.
func word(ctx *kong.DecodeContext, what string) (string, error) {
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

// parsed makes a mapper of a parser.
func parsed[T any](what string, parse func(string) (T, error)) kong.MapperFunc {
	return func(ctx *kong.DecodeContext, target reflect.Value) error {
		text, err := word(ctx, what)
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
		return parsed("true or false", units.ParseBool)(ctx, target)
	}
	target.SetBool(true)
	return nil
}

// stringValue reads a text. Keywords, timetables and the URLs of buckets become canonical.
func stringValue(ctx *kong.DecodeContext, target reflect.Value) error {
	text, err := word(ctx, "string")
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
	text, err := word(ctx, "code")
	for err == nil && ctx.Scan.Peek().IsValue() && connection.ContinuesCode(text, ctx.Scan.Peek().String()) {
		text += ctx.Scan.Pop().String()
	}
	target.SetString(text)
	return err
}

// pathValue reads a path of this machine and makes it absolute; "" stays, and "-",
// which is standard input or output.
func pathValue(ctx *kong.DecodeContext, target reflect.Value) error {
	text, err := word(ctx, "file")
	if err != nil {
		return err
	}
	if text != "-" && text != "" {
		text = kong.ExpandPath(text)
	}
	target.SetString(text)
	return nil
}
