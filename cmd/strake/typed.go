package main

import (
	"errors"
	"os"
	"reflect"
	"regexp"
	"slices"
	"strings"

	"github.com/alecthomas/kong"

	"github.com/strakefs/strake/internal/client"
	"github.com/strakefs/strake/internal/core/apiv1"
	"github.com/strakefs/strake/internal/core/namekey"
	"github.com/strakefs/strake/internal/core/units"
)

// joinUnits merges a number and its unit into one argument, as in --quota 1,5 GB. It is applied only after the
// command line has failed to parse.
func joinUnits(args []string) (joined []string) {
	number := regexp.MustCompile(`^(--[a-z-]+=)?\d[\d.,]*$`)
	for i, a := range args {
		if i > 0 && number.MatchString(args[i-1]) && units.IsUnit(a) {
			joined[len(joined)-1] += " " + a
		} else {
			joined = append(joined, a)
		}
	}
	return joined
}

// confirmValues warns about values that are probably typos. It asks an interactive user whether to continue; a
// script continues.
func confirmValues(g *globals, k *kong.Context) error {
	printWarning(strings.Join(g.valueWarnings, "\n"))
	yes := slices.ContainsFunc(k.Flags(), func(f *kong.Flag) bool { return f.Name == "yes" && !f.Target.IsZero() })
	if len(g.valueWarnings) > 0 && !yes && interactive(g) && !askYesNo(g, "Use it anyway?") {
		return errors.New("nothing was changed")
	}
	return nil
}

// refuseEmptyPath returns an error if the argument "path" was given and is empty. Commands that act on everything when
// it is omitted must not do so for a script's unset variable.
func refuseEmptyPath(k *kong.Context) error {
	for _, p := range k.Path {
		if p.Positional != nil && p.Positional.Name == "path" && p.Positional.Target.IsZero() {
			return errors.New("the path is empty: name one, or leave it out to mean the whole volume")
		}
	}
	return nil
}

// nameLists maps a command or flag that takes a name to the path of the route that lists such names.
var nameLists = map[string]string{
	"volume": apiv1.ListVolumes.Path, "drive": apiv1.ListDrives.Path, "token": apiv1.ListTokens.Path,
	"group": apiv1.ListUserGroups.Path, "no-group": apiv1.ListUserGroups.Path,
	"access-policy": apiv1.ListAccessPolicies.Path, "policy": apiv1.ListAccessPolicies.Path, "no-policy": apiv1.ListAccessPolicies.Path,
}

// respellNames replaces a name by the stored one that looks the same, but is in another Unicode normal form. The server
// compares these names exactly, because rights are granted by them.
func respellNames(g *globals, k *kong.Context) {
	if slices.ContainsFunc(k.Flags(), func(f *kong.Flag) bool { return f.Name == "config" }) { // the command needs no server
		return
	}
	noun, _, _ := strings.Cut(k.Command(), " ")
	for _, p := range k.Path {
		switch {
		case p.Flag != nil && p.Flag.Name != "token":
			respellName(g, nameLists[p.Flag.Name], p.Flag.Target)
		case p.Positional != nil && p.Positional.Name == "name":
			respellName(g, nameLists[noun], p.Positional.Target)
		}
	}
}

func respellName(g *globals, list string, v reflect.Value) {
	if v.Kind() == reflect.Slice {
		for i := range v.Len() {
			respellName(g, list, v.Index(i))
		}
	}
	if list == "" || v.Kind() != reflect.String || len(namekey.Spellings(v.String())) == 1 {
		return
	}
	type lists struct{ Volumes, Drives, Groups, Tokens, Policies []struct{ Name string } }
	all, _ := client.Call[lists](g.ctx, g.client(), "GET", list, nil) // without it, the name stays as typed
	stored := map[string]bool{}
	for _, one := range slices.Concat(all.Volumes, all.Drives, all.Groups, all.Tokens, all.Policies) {
		stored[one.Name] = true
	}
	v.SetString(namekey.Find(stored, v.String()))
}

// warnOfDashFile warns if a command takes "-" for a standard stream, although the current directory has a file of that name.
func warnOfDashFile(k *kong.Context) {
	if !slices.Contains(k.Args, "-") {
		return
	}
	if _, err := os.Lstat("-"); err == nil {
		printWarning("- usually means standard input or output: write ./- for the file of that name")
	}
}

// blameEnvironment names the variable in an error that objects to a flag whose value came from the environment.
func blameEnvironment(k *kong.Context, err error) error {
	for _, f := range k.Flags() {
		typed := slices.ContainsFunc(k.Path, func(p *kong.Path) bool { return p.Flag == f })
		if err == nil || typed || len(f.Envs) == 0 || os.Getenv(f.Envs[0]) == "" || strings.Contains(err.Error(), f.Envs[0]) {
			continue
		}
		objection := regexp.MustCompile(`(^|without |leave out |work with )--` + f.Name + `($|[^-\w])`)
		if text := objection.ReplaceAllString(err.Error(), "${1}"+f.Envs[0]+"${2}"); text != err.Error() {
			err = rewordedError{text, err}
		}
	}
	return err
}

// rewordedError has the kind and exit code of its cause, but another text.
type rewordedError struct {
	text  string
	cause error
}

func (e rewordedError) Error() string { return e.text }
func (e rewordedError) Unwrap() error { return e.cause }
