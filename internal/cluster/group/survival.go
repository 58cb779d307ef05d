package group

import (
	"context"
	"time"

	"github.com/strakefs/strake/internal/cluster/peer"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/apiv1"
	"github.com/strakefs/strake/internal/store/survival"
)

// survivalTimeout is how long status waits for a further group. It must be shorter than a node's timeout for the
// leader's status.
const survivalTimeout = 3 * time.Second

// AddSurvival merges what the further groups would survive into v. It returns their statuses by number, with nil
// for a group that does not answer.
func (gs *Groups) AddSurvival(ctx context.Context, v *api.Survival) map[uint32]*api.Status {
	list, err := gs.inService(ctx)
	if err != nil {
		survival.Merge(v, nil, 0, nil, nil)
	}
	ctx, cancel := context.WithTimeout(ctx, survivalTimeout)
	defer cancel()
	answers := peer.Gather(list, func(st State) api.Status {
		status, _ := call(ctx, gs, &Record{Number: st.Number}, apiv1.LeaderStatus, api.Empty{})
		return status // without an answer there is no Survival, and Merge says so
	})
	statuses := map[uint32]*api.Status{}
	for i := range list {
		number := list[i].Number
		survival.Merge(v, answers[i].Survival, number, gs.o.Localize, gs.advice)
		if statuses[number] = nil; answers[i].Survival != nil {
			statuses[number] = &answers[i]
		}
	}
	return statuses
}
