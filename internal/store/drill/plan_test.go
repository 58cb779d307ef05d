package drill

import (
	"slices"
	"strings"
	"testing"

	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// described is a drive of which only Info is used.
type described struct {
	drive.Drive
	info drive.Info
}

func (d described) Info() drive.Info { return d.info }

func oneMachine() *Layout {
	const m = api.DrillMachine
	up := described{}
	return &Layout{Machine: m, Places: []Place{
		{Kind: KindData, Node: m, Disk: "sda"},
		{Kind: KindDrive, Name: "main", Node: m, Disk: "sda", InData: true, Drive: up, Seq: 1},
		{Kind: KindDrive, Name: "b1", Node: m, Disk: "sdb", Drive: up, Seq: 1},
		{Kind: KindDrive, Name: "b2", Node: m, Disk: "sdb", Domain: "shelf", Drive: up, Seq: 1},
		{Kind: KindDrive, Name: "usb", Node: m, Disk: "sdc", Domain: "shelf", Drive: up, Seq: 1},
		{Kind: KindDrive, Name: "nas", Remote: "mounted from nas:/x", Disk: "0:50", Drive: described{info: drive.Info{Spindown: true}}, Seq: 1},
		{Kind: KindDrive, Name: "dead"},
	}}
}

func threeVoters() *Layout {
	l, nodes := &Layout{Machine: "n1"}, []string{"n1", "n2", "n3"}
	for _, n := range nodes {
		l.Places = append(l.Places, Place{Kind: KindData, Name: n, Node: n, Disk: n},
			Place{Kind: KindDrive, Name: n + "/main", Node: n, Disk: n, InData: true, Drive: described{}, Seq: 1})
	}
	l.Voters = func(lost func(string) bool) (int, int) { return len(slices.DeleteFunc(slices.Clone(nodes), lost)), 2 }
	return l
}

func TestPlan(t *testing.T) {
	for _, c := range []struct {
		layout        *Layout
		without, keep string
		alone         bool
		left          string
		origin        origin
	}{
		{oneMachine(), "machine", "", false, "nas", fromCopies},
		{oneMachine(), "machine", "usb dead", false, "usb nas", fromCopies},
		{oneMachine(), "machine", "", true, "b1 b2 usb nas", fromCopies},
		{oneMachine(), "main", "", false, "b1 b2 usb nas", fromCopies},
		{oneMachine(), "main", "", true, "b1 b2 usb nas", fromServer},
		{oneMachine(), "b1", "", false, "main usb nas", fromServer},
		{oneMachine(), "usb nas", "", false, "main b1", fromServer},
		{threeVoters(), "n2", "", false, "n1/main n3/main", fromServer},
		{threeVoters(), "machine", "", false, "n2/main n3/main", fromVoters},
		{threeVoters(), "n2 n3/main", "", false, "n1/main", fromCopies},
	} {
		loss := api.DrillLoss{Failed: strings.Fields(c.without), Spared: strings.Fields(c.keep), OnlyNamed: c.alone}
		p, err := newPlan(c.layout, loss)
		if err != nil {
			t.Fatal(err)
		}
		var left []string
		for _, at := range p.surviving() {
			left = append(left, at.Name)
		}
		if got := strings.Join(left, " "); got != c.left || p.origin() != c.origin {
			t.Errorf("%s: leaves %q with origin %d, want %q with %d", Command(loss), got, p.origin(), c.left, c.origin)
		}
	}
}

func TestPlanRefusesNames(t *testing.T) {
	for kind, loss := range map[fsapi.Kind]api.DrillLoss{
		fsapi.NotExist: {Failed: []string{""}},
		fsapi.Invalid:  {Failed: []string{"usb"}, Spared: []string{"usb"}},
	} {
		if _, err := newPlan(oneMachine(), loss); fsapi.KindOf(err) != kind {
			t.Errorf("%+v: %v, want %v", loss, err, kind)
		}
	}
}

// The schedule takes each disk once, and not the machine where that would wake the NAS.
func TestFailuresInTurn(t *testing.T) {
	if got, want := oneMachine().failures(), []string{"main", "b1", "usb", "nas"}; !slices.Equal(got, want) {
		t.Errorf("%v, want %v", got, want)
	}
	l := oneMachine()
	l.Places = l.Places[:2]
	if got := l.failures(); !slices.Equal(got, []string{api.DrillMachine}) {
		t.Errorf("with one disk: %v, want the machine", got)
	}
}
