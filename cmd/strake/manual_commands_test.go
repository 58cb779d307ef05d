package main

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/alecthomas/kong"

	"github.com/strakefs/strake/internal/client/manual"
	"github.com/strakefs/strake/test/harness"
)

var (
	codeBlock  = regexp.MustCompile("(?s)```(\\w*)\n(.*?)```")
	inlineCode = regexp.MustCompile("`([^`]+)`")
	// formatLabel matches the magic strings and key labels of stored formats, which are no commands.
	formatLabel = regexp.MustCompile(`^strake ([a-z ]+ v\d+|(drive|backup) \d+)$`)
	// shellCommand finds strake where a shell takes it for a command, and captures its arguments.
	shellCommand = regexp.MustCompile(`(?m)(?:^ *|[;|&] |\$\(|\b(?:until|while|if|do|then) )(?:sudo (?:-u \w+ )?|\w+=\S+ )*(?:bin/)?strake ((?:'[^']*'|"[^"]*"|[^'"#;|&<>)\n])*)`)
)

// Every strake command in the manual has a current name and flags that exist. Those in shell blocks are complete, and
// are parsed; test/guides runs those of the main guides.
func TestCommandsOfTheManual(t *testing.T) {
	harness.Slow(t)
	k, err := newParser(&cli{})
	if err != nil {
		t.Fatal(err)
	}
	var inBlocks, inText int
	for file, page := range manualPages(t) {
		// These pages list the aliases.
		withAliases := slices.Contains([]string{"CHANGELOG.md", "cli.md"}, filepath.Base(file))
		for _, block := range codeBlock.FindAllStringSubmatch(page, -1) {
			if alias := aliasIn(block[2]); alias != "" && !withAliases {
				t.Errorf("%s: %s is an alias", file, alias)
			}
			if block[1] != "sh" {
				continue
			}
			for _, m := range shellCommand.FindAllStringSubmatch(strings.ReplaceAll(block[2], "\\\n", " "), -1) {
				if err := checkShellCommand(k.Model.Node, m[1]); err != nil {
					t.Errorf("%s: strake %s: %v", file, m[1], err)
				}
				inBlocks++
			}
		}
		for _, m := range inlineCode.FindAllStringSubmatch(codeBlock.ReplaceAllString(page, ""), -1) {
			code := strings.Join(strings.Fields(m[1]), " ")
			if formatLabel.MatchString(code) {
				continue
			}
			if !withAliases && slices.ContainsFunc(aliases, func(a manual.Alias) bool {
				return strings.Contains(a.Old, " ") && strings.HasPrefix(code+" ", a.Old+" ")
			}) {
				t.Errorf("%s: %s is an alias", file, code)
			}
			for _, m := range shellCommand.FindAllStringSubmatch(placeholders.Replace(code), -1) {
				words := arguments(strings.ReplaceAll(m[1], `"`, "'"))
				if withAliases {
					words = expandAlias(words)
				}
				if err := checkAdvice(k.Model.Node, words, true); err != nil {
					t.Errorf("%s: %s: %v", file, code, err)
				}
				inText++
			}
		}
	}
	if inBlocks < 200 || inText < 200 {
		t.Errorf("only %d commands were found in shell blocks, and %d in the text", inBlocks, inText)
	}
}

// placeholders makes of the notation in running text what checkAdvice takes. An ellipsis stands for any further words.
var placeholders = strings.NewReplacer("…", "x"+computed, "...", "x"+computed, "[", "", "]", "", "<", "", `\|`, computed)

// checkShellCommand parses the arguments of a command. Where the shell would compute some, only names are checked.
func checkShellCommand(grammar *kong.Node, line string) error {
	args := arguments(strings.ReplaceAll(strings.TrimSuffix(line, " 2"), `"`, "'")) // 2 is of 2>
	if strings.Contains(line, "$") || slices.Contains(args, "--help") || slices.Contains(args, "--version") {
		return checkAdvice(grammar, args, false)
	}
	if err := parseLine(args); !errors.Is(err, fs.ErrNotExist) { // the reader's files are not here
		return err
	}
	return nil
}

// manualPages returns the text of the pages at the top of the repository and below docs, by file name.
func manualPages(t *testing.T) map[string]string {
	pages := map[string]string{}
	for _, pattern := range []string{"../../*.md", "../../docs/*.md", "../../docs/*/*.md"} {
		files, _ := filepath.Glob(pattern) // the patterns are valid
		for _, file := range files {
			text, err := os.ReadFile(file)
			if err != nil {
				t.Fatal(err)
			}
			pages[strings.TrimPrefix(file, "../../")] = string(text)
		}
	}
	return pages
}
