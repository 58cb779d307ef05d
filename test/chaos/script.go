package chaos

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
)

// A step is one line of a script: an operation and its arguments, as in "rot file=f3 drive=hot1 seed=7".
type step struct {
	op   string
	args args
}

// args are the arguments of a step. Two apply to many operations: seed decides whatever the others leave open, and
// kill=N kills the server at its Nth disk or bucket call within the step, or else after the step. In a recovery
// it kills the tool, which the operator then repeats. After a rollback or undo with then=start, the server starts first.
// With after=commit, their calls count from the commit, and the step fails unless the kill comes before the verdict.
type args map[string]string

// number returns a numeric argument; 0 if it is absent. parseScript has checked its syntax.
func (a args) number(key string) int {
	n, _ := strconv.Atoi(a[key])
	return n
}

func (s step) String() string {
	words := []string{s.op}
	for _, key := range slices.Sorted(maps.Keys(s.args)) {
		words = append(words, key+"="+s.args[key])
	}
	return strings.Join(words, " ")
}

// A script describes a store in its first line, and what happens to it in the others. Every subsequence of its steps is
// valid: a step that does not apply, such as deleting a file that was never written, does nothing.
type script struct {
	store args
	steps []step
}

// isBackup reports whether the script is one for a backupSim, which has operations of its own.
func (s script) isBackup() bool { return s.store["kind"] == "backup" }

func (s script) String() string {
	var b strings.Builder
	fmt.Fprintln(&b, step{"store", s.store})
	for _, st := range s.steps {
		fmt.Fprintln(&b, st)
	}
	return b.String()
}

// parseScript is the inverse of script.String. It skips empty lines, and comments from # on.
func parseScript(text string) (script, error) {
	var s script
	for i, line := range strings.Split(text, "\n") {
		line, _, _ = strings.Cut(line, "#")
		words := strings.Fields(line)
		if len(words) == 0 {
			continue
		}
		a, err := parseArgs(words[1:])
		if err != nil {
			return s, fmt.Errorf("line %d: %w", i+1, err)
		}
		_, known := operationNamed(words[0])
		if s.isBackup() {
			_, known = backupOperationNamed(words[0])
		}
		switch {
		case s.store == nil && words[0] == "store":
			s.store = a
		case s.store == nil:
			return s, fmt.Errorf("line %d: a script must begin with a store line", i+1)
		case !known:
			return s, fmt.Errorf("line %d: unknown operation %q", i+1, words[0])
		default:
			s.steps = append(s.steps, step{words[0], a})
		}
	}
	if s.store == nil {
		return s, errors.New("the script is empty")
	}
	return s, nil
}

func parseArgs(words []string) (args, error) {
	a := args{}
	for _, word := range words {
		key, value, _ := strings.Cut(word, "=")
		switch key {
		case "seed", "kill", "size", "seconds", "warm", "rate", "journal":
			if _, err := strconv.ParseUint(value, 10, 31); err != nil {
				return nil, fmt.Errorf("argument %s: %w", key, err)
			}
		case "engine", "cipher", "copies", "file", "drive", "kind", "state", "name", "then", "after", "ack", "clients":
		default:
			return nil, fmt.Errorf("unknown argument %q", word)
		}
		a[key] = value
	}
	return a, nil
}

// shrink removes steps from a script for as long as it still fails: first long runs, then single steps, then kills.
func shrink(s script, fails func(script) bool) script {
	for n := max(1, len(s.steps)/2); n > 0; n /= 2 {
		for end := len(s.steps); end > 0; end -= n {
			shorter := script{s.store, slices.Concat(s.steps[:max(0, end-n)], s.steps[end:])}
			if fails(shorter) {
				s = shorter
			}
		}
	}
	for i, st := range s.steps {
		if st.args["kill"] == "" {
			continue
		}
		simpler := script{s.store, slices.Clone(s.steps)}
		simpler.steps[i].args = maps.Clone(st.args)
		delete(simpler.steps[i].args, "kill")
		if fails(simpler) {
			s = simpler
		}
	}
	return s
}
