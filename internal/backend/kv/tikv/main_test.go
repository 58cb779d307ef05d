package tikv

import (
	"log/slog"
	"os"
	"testing"

	"github.com/pingcap/failpoint"
	"github.com/tikv/client-go/v2/txnkv/transaction"
	"github.com/tikv/client-go/v2/util"
)

// TestMain has the client of TiKV take a server in memory for one that is up after a
// request failed, which it would ask by its address, and give up sooner.
func TestMain(m *testing.M) {
	redirectClientLog(slog.New(slog.DiscardHandler))
	util.EnableFailpoints()
	if err := failpoint.Enable("tikvclient/injectLiveness", `return("reachable")`); err != nil {
		panic(err)
	}
	transaction.PrewriteMaxBackoff.Store(100)
	transaction.CommitMaxBackoff = 100
	os.Exit(m.Run())
}
