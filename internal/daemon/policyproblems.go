package daemon

import (
	"context"

	"github.com/strakefs/strake/internal/core/problem"
)

// policyProblems reports the access policies of this metadata group that do not do what they say.
func (s *server) policyProblems(ctx context.Context) []problem.Problem {
	var names []string
	for _, v := range s.store.Volumes.All() {
		if name := v.Name(); name != "" {
			names = append(names, name)
		}
	}
	return s.store.Access.PolicyProblems(ctx, names)
}
