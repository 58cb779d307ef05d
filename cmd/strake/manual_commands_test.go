package main

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/strakefs/strake/test/harness"
)

// Every strake command in a shell block of the manual is accepted. test/guides runs those of the main guides.
func TestCommandsOfTheManual(t *testing.T) {
	harness.Slow(t)
	files, err := filepath.Glob("../../docs/*/*.md")
	if err != nil {
		t.Fatal(err)
	}
	var (
		shellBlock = regexp.MustCompile("(?s)```sh\n(.*?)```")
		command    = regexp.MustCompile(`(?m)(?:^|; |&& |until )(?:bin/)?strake ((?:'[^']*'|"[^"]*"|[^'"#;|&>\n])*)`)
		checked    int
	)
	for _, file := range append(files, "../../README.md") {
		page, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		for _, block := range shellBlock.FindAllString(string(page), -1) {
			for _, m := range command.FindAllStringSubmatch(block, -1) {
				err := parseLine(arguments(strings.ReplaceAll(m[1], `"`, "'")))
				if err != nil && !errors.Is(err, fs.ErrNotExist) { // the reader's files are not here
					t.Errorf("%s: strake %s: %v", file, m[1], err)
				}
				checked++
			}
		}
	}
	if checked < 200 {
		t.Errorf("only %d commands were found", checked)
	}
}
