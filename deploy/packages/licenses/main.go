// Command licenses collects the licences of the code that a Go program links:
//
//	licenses SYSTEM/ARCH PACKAGE FILE
//
// It writes their texts and notices to FILE, and prints a line for each module: path, version
// and SPDX identifiers, separated by tabs. It fails if a module has no licence, one that is not
// recognized, or one that is not in the list below.
//
// It covers the standard library, and licence files in subdirectories, which mark code that a
// module (ours too) has copied from elsewhere. It needs only the module cache.
package main

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"github.com/google/licensecheck"
)

// allowed lists the licences that ask no more of an Apache-2.0 binary than to ship their text.
var allowed = []string{"0BSD", "Apache-2.0", "BSD-2-Clause", "BSD-3-Clause", "CC0-1.0", "ISC", "MIT", "Unlicense"}

// minCoverage is the percentage of a licence file that must be known text. The rest could add conditions.
const minCoverage = 75

var (
	licenseName = regexp.MustCompile(`(?i)^((un)?licen[cs]e|copying)([-._].*)?$`)
	noticeName  = regexp.MustCompile(`(?i)^(notice|patents)(\.txt|\.md)?$`)
)

func main() {
	if len(os.Args) != 4 {
		fmt.Fprintln(os.Stderr, "usage: licenses SYSTEM/ARCH PACKAGE FILE")
		os.Exit(2)
	}
	list, texts, err := collect(os.Args[1], os.Args[2])
	if err == nil {
		err = os.WriteFile(os.Args[3], []byte("This program contains the following software.\n\n"+list+texts), 0o644)
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, "licenses:", err)
		os.Exit(1)
	}
	fmt.Print(list)
}

// collect returns the list of the modules that pkg links on a platform, and their texts.
func collect(platform, pkg string) (list, texts string, err error) {
	modules, err := linked(platform, pkg)
	if err != nil {
		return "", "", err
	}
	var errs []error
	for _, path := range slices.Sorted(maps.Keys(modules)) {
		m := modules[path]
		ids, text, err := m.read()
		errs = append(errs, err)
		if len(ids) > 0 {
			list += fmt.Sprintf("%s\t%s\t%s\n", m.Path, m.Version, strings.Join(ids, " AND "))
		}
		texts += text
	}
	return list, texts, errors.Join(errs...)
}

// module is a Go module as `go list` describes it, or the standard library.
type module struct {
	Path, Version, Dir string
	Main               bool

	dirs map[string]bool // of linked and embedded files, with their parents; relative to Dir
}

// add records that the program uses a directory of the module.
func (m *module) add(dir string) {
	for rel := filepath.Clean("./" + strings.TrimPrefix(dir, m.Dir)); !m.dirs[rel]; rel = filepath.Dir(rel) {
		m.dirs[rel] = true
	}
}

// linked returns the modules that pkg links on a platform, by path.
func linked(platform, pkg string) (map[string]*module, error) {
	env, err := goOutput(platform, "env", "GOVERSION", "GOROOT")
	if err != nil {
		return nil, err
	}
	version, root, _ := strings.Cut(strings.TrimSpace(string(env)), "\n")
	// Subdirectories of the standard library repeat its licence, except for BoringSSL's, which needs cgo.
	std := &module{Path: "std", Version: version, Dir: root, dirs: map[string]bool{".": true}}
	modules := map[string]*module{std.Path: std}

	out, err := goOutput(platform, "list", "-deps", "-json=Dir,EmbedFiles,Module", pkg)
	if err != nil {
		return nil, err
	}
	for d := json.NewDecoder(bytes.NewReader(out)); d.More(); {
		var p struct {
			Dir        string
			EmbedFiles []string
			Module     *module
		}
		if err := d.Decode(&p); err != nil {
			return nil, fmt.Errorf("read the output of go list: %w", err)
		}
		if p.Module == nil {
			continue
		}
		m := modules[p.Module.Path]
		if m == nil {
			m = p.Module
			m.dirs, modules[m.Path] = map[string]bool{}, m
		}
		m.add(p.Dir)
		for _, f := range p.EmbedFiles {
			m.add(filepath.Join(p.Dir, filepath.Dir(f)))
		}
	}

	// Distributions remove the licence from their Go. The Go project's modules have the same one.
	if _, err := os.Stat(filepath.Join(root, "LICENSE")); err != nil && modules["golang.org/x/sys"] != nil {
		std.Dir = modules["golang.org/x/sys"].Dir
	}
	return modules, nil
}

func goOutput(platform string, args ...string) ([]byte, error) {
	system, arch, _ := strings.Cut(platform, "/")
	cmd := exec.Command("go", args...)
	cmd.Env = append(os.Environ(), "CGO_ENABLED=0", "GOOS="+system, "GOARCH="+arch)
	cmd.Stderr = os.Stderr
	out, err := cmd.Output()
	if err != nil {
		return nil, fmt.Errorf("go %s: %w", args[0], err)
	}
	return out, nil
}

// read returns the sorted identifiers of the module's licences, and its licence and notice
// files, each under a heading. The main module's own licence is left out.
func (m *module) read() (ids []string, texts string, err error) {
	licensed := m.Main
	for _, dir := range slices.Sorted(maps.Keys(m.dirs)) {
		if m.Main && dir == "." {
			continue
		}
		entries, err := os.ReadDir(filepath.Join(m.Dir, dir))
		if err != nil {
			return nil, "", err
		}
		for _, e := range entries {
			isLicense := licenseName.MatchString(e.Name()) && filepath.Ext(e.Name()) != ".go"
			if e.IsDir() || !isLicense && !noticeName.MatchString(e.Name()) {
				continue
			}
			text, err := os.ReadFile(filepath.Join(m.Dir, dir, e.Name()))
			if err != nil {
				return nil, "", err
			}
			name := strings.TrimSpace(m.Path+" "+m.Version) + ": " + filepath.Join(dir, e.Name())
			texts += fmt.Sprintf("\n======== %s\n\n%s\n", name, bytes.TrimRight(text, "\r\n"))
			if isLicense {
				found, err := identify(text)
				if err != nil {
					return nil, "", fmt.Errorf("%s: %w: drop the dependency, or review it and change deploy/packages/licenses", name, err)
				}
				ids, licensed = append(ids, found...), licensed || dir == "."
			}
		}
	}
	if !licensed {
		return nil, "", fmt.Errorf("%s %s has no licence file in %s: it may not be distributed", m.Path, m.Version, m.Dir)
	}
	slices.Sort(ids)
	return slices.Compact(ids), texts, nil
}

// identify returns the SPDX identifiers of the licences in a text, which must all be allowed.
func identify(text []byte) (ids []string, err error) {
	found := licensecheck.Scan(text)
	for _, match := range found.Match {
		if !slices.Contains(allowed, match.ID) {
			return nil, fmt.Errorf("licence %s is not allowed", match.ID)
		}
		ids = append(ids, match.ID)
	}
	if found.Percent < minCoverage {
		return nil, fmt.Errorf("unknown licence (%.0f%% of its text is recognized)", found.Percent)
	}
	return ids, nil
}
