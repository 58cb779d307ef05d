package kvtest

import (
	"context"
	"fmt"
	"math/rand/v2"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/strakefs/strake/internal/backend/kv"
	"github.com/strakefs/strake/internal/core/fsapi"
)

func testViewStable(t *testing.T, e kv.Engine) {
	put(t, e, "a", "1")
	put(t, e, "b", "1")
	read(t, e, func(r kv.Reader) {
		first := get(t, r, "a")
		update(t, e, func(tx kv.Tx) { tx.Put([]byte("a"), []byte("2")); tx.Put([]byte("b"), []byte("2")) })
		if again, b := get(t, r, "a"), get(t, r, "b"); again != first || b != first {
			t.Fatalf("a view read a=%s, then a=%s b=%s", first, again, b)
		}
		if got := scan(t, r, "", ""); got[1].V != first {
			t.Fatalf("a view's scan shows a later write: %q", got)
		}
	})
}

func testSnapshotStable(t *testing.T, e kv.Engine) {
	seq := put(t, e, "a", "1")
	s, err := e.Snapshot()
	check(t, err)
	defer func() { check(t, s.Close()) }()
	update(t, e, func(tx kv.Tx) {
		for i := range 100 {
			tx.Put(fmt.Appendf(nil, "k%03d", i), []byte("x"))
		}
		tx.Put([]byte("a"), []byte("2"))
	})
	if s.Seq() != seq || s.Stamp() == 0 {
		t.Fatalf("snapshot has seq %d and stamp %d, want seq %d", s.Seq(), s.Stamp(), seq)
	}
	if got := scan(t, s, "", ""); len(got) != 1 || got[0].V != "1" {
		t.Fatalf("snapshot shows later writes: %d keys", len(got))
	}
}

// testBank transfers money between accounts while concurrent scans check that the total is constant.
func testBank(t *testing.T, e kv.Engine) {
	const accounts, total, movers, moves = 8, 800, 4, 150
	openAccounts(t, e, accounts, total)
	var wg sync.WaitGroup
	for m := range movers {
		rng := rand.New(rand.NewPCG(uint64(m), 7))
		wg.Go(func() {
			for range moves {
				from, to, amount := rng.IntN(accounts), rng.IntN(accounts), rng.IntN(20)
				update(t, e, func(tx kv.Tx) {
					a, _ := strconv.Atoi(get(t, tx, string(account(from))))
					b, _ := strconv.Atoi(get(t, tx, string(account(to))))
					if from == to || a < amount {
						return
					}
					tx.Put(account(from), []byte(strconv.Itoa(a-amount)))
					tx.Put(account(to), []byte(strconv.Itoa(b+amount)))
				})
			}
		})
	}
	wg.Go(func() {
		for range moves {
			read(t, e, func(r kv.Reader) { wantTotal(t, r, total) })
		}
	})
	wg.Wait()
	read(t, e, func(r kv.Reader) { wantTotal(t, r, total) })
}

func account(i int) []byte { return fmt.Appendf(nil, "acct%d", i) }

// openAccounts divides total evenly among n accounts.
func openAccounts(t *testing.T, e kv.Engine, n, total int) {
	update(t, e, func(tx kv.Tx) {
		for i := range n {
			tx.Put(account(i), []byte(strconv.Itoa(total/n)))
		}
	})
}

func wantTotal(t *testing.T, r kv.Reader, total int) {
	t.Helper()
	sum := 0
	for _, p := range scan(t, r, "acct", "accu") {
		n, _ := strconv.Atoi(p.V)
		if n < 0 {
			t.Errorf("account %s is at %d", p.K, n)
		}
		sum += n
	}
	if sum != total {
		t.Errorf("accounts add up to %d, want %d", sum, total)
	}
}

// testWriteSkew runs the classic example of write skew: two doctors are on call, and each may leave only if
// the other stays. Each transaction reads both keys and writes one, so snapshot isolation would let both
// leave.
func testWriteSkew(t *testing.T, e kv.Engine) {
	for round := range 50 {
		a, b := fmt.Sprintf("a%d", round), fmt.Sprintf("b%d", round)
		update(t, e, func(tx kv.Tx) { tx.Put([]byte(a), []byte("on")); tx.Put([]byte(b), []byte("on")) })
		leave := func(me, other string, barrier func()) {
			update(t, e, func(tx kv.Tx) {
				if get(t, tx, me)+get(t, tx, other) != "onon" {
					return
				}
				barrier()
				tx.Put([]byte(me), []byte("off"))
			})
		}
		racePair(leave, a, b)
		read(t, e, func(r kv.Reader) {
			if got := get(t, r, a) + get(t, r, b); got != "offon" && got != "onoff" {
				t.Fatalf("round %d: both left: %s", round, got)
			}
		})
	}
}

// testPhantom races two transactions that each insert into a range only if it is empty. Exactly one may do so.
func testPhantom(t *testing.T, e kv.Engine) {
	for round := range 50 {
		p := fmt.Sprintf("p%02d/", round)
		claim := func(me, _ string, barrier func()) {
			update(t, e, func(tx kv.Tx) {
				if len(scan(t, tx, p, p+"~")) > 0 {
					return
				}
				barrier()
				tx.Put([]byte(p+me), nil)
			})
		}
		racePair(claim, "a", "b")
		read(t, e, func(r kv.Reader) {
			if got := scan(t, r, p, p+"~"); len(got) != 1 {
				t.Fatalf("round %d: %q claimed the range", round, got)
			}
		})
	}
}

// racePair runs fn(a, b) and fn(b, a) concurrently. Each side's first call of barrier waits for the other's,
// so that both have read before either commits. A retry does not wait.
func racePair(fn func(me, other string, barrier func()), a, b string) {
	var wg, both sync.WaitGroup
	both.Add(2)
	for _, s := range [][2]string{{a, b}, {b, a}} {
		var once sync.Once
		wg.Go(func() { fn(s[0], s[1], func() { once.Do(func() { both.Done(); both.Wait() }) }) })
	}
	wg.Wait()
}

// countAttempts runs fn as a transaction, commits rival during its first attempt, and returns the number of
// attempts: 2 if they conflict, and otherwise 1.
func countAttempts(t *testing.T, e kv.Engine, fn, rival func(tx kv.Tx)) int {
	t.Helper()
	n := 0
	update(t, e, func(tx kv.Tx) {
		n++
		fn(tx)
		if n == 1 {
			update(t, e, rival)
		}
		tx.Put([]byte("result"), []byte{byte(n)})
	})
	return n
}

// testScanStops checks that a scan that stops early conflicts only with writes up to the last key that it visited.
func testScanStops(t *testing.T, e kv.Engine) {
	update(t, e, func(tx kv.Tx) {
		for _, k := range []string{"s/b", "s/d", "s/f"} {
			tx.Put([]byte(k), nil)
		}
	})
	firstTwo := func(tx kv.Tx) {
		n := 0
		check(t, tx.Scan([]byte("s/"), []byte("s0"), func(k, v []byte) (bool, error) { n++; return n < 2, nil }))
	}
	for key, want := range map[string]int{"s/a": 2, "s/c": 2, "s/d": 2, "s/d\x00": 1, "s/e": 1, "s/f": 1, "r": 1, "s0": 1} {
		got := countAttempts(t, e, firstTwo, func(tx kv.Tx) { tx.Put([]byte(key), []byte("x")) })
		if got != want {
			t.Errorf("a write of %q against a scan up to s/d: %d attempts, want %d", key, got, want)
		}
		update(t, e, func(tx kv.Tx) {
			if key != "s/d" && key != "s/f" {
				tx.Delete([]byte(key))
			}
		})
	}
}

func testPeek(t *testing.T, e kv.Engine) {
	put(t, e, "k", "1")
	rival := func(tx kv.Tx) { tx.Put([]byte("k"), []byte("2")); tx.Add([]byte("n"), 1) }
	peek := func(tx kv.Tx) {
		_, _, err := tx.Peek([]byte("k"))
		check(t, err)
		_, err = tx.PeekCounter([]byte("n"))
		check(t, err)
		check(t, tx.PeekScan(nil, nil, func(k, v []byte) (bool, error) { return true, nil }))
	}
	if n := countAttempts(t, e, peek, rival); n != 1 {
		t.Fatalf("a transaction that only peeked took %d attempts", n)
	}
	if n := countAttempts(t, e, func(tx kv.Tx) { get(t, tx, "k") }, rival); n != 2 {
		t.Fatalf("a transaction whose read was overwritten took %d attempts, want 2", n)
	}
}

// testUnchangedSince checks that UnchangedSince never misses a write, and that it counts as a read: the
// transaction retries if the key changes before it commits.
func testUnchangedSince(t *testing.T, e kv.Engine) {
	key := []byte("k")
	old := put(t, e, "k", "1")
	seq := put(t, e, "k", "2")
	known := func(since kv.Seq) (ok bool) {
		update(t, e, func(tx kv.Tx) { ok = tx.UnchangedSince(key, since) })
		return ok
	}
	if known(old) {
		t.Error("UnchangedSince is true for a key that has changed")
	}
	for range 9 { // UnchangedSince may spuriously return false
		if known(seq) {
			break
		}
		seq = put(t, e, "k", "2")
	}
	if !known(seq) {
		t.Error("UnchangedSince is repeatedly false for an unchanged key")
	}
	update(t, e, func(tx kv.Tx) {
		tx.Put(key, []byte("mine"))
		if tx.UnchangedSince(key, seq) {
			t.Error("UnchangedSince is true for a key that the transaction itself wrote")
		}
	})
	seq = e.LastSeq()
	rely := func(tx kv.Tx) { tx.UnchangedSince(key, seq) }
	if n := countAttempts(t, e, rely, func(tx kv.Tx) { tx.Put(key, []byte("3")) }); n != 2 {
		t.Fatalf("a transaction that relied on what was overwritten took %d attempts, want 2", n)
	}
}

// testUnchangedSinceView changes two keys together, after a transaction has validated one with UnchangedSince
// and before it reads the other. The transaction must never see one old and one new value.
func testUnchangedSinceView(t *testing.T, e kv.Engine) {
	both := func(v int) kv.Seq {
		return update(t, e, func(tx kv.Tx) {
			tx.Put([]byte("a"), fmt.Append(nil, v))
			tx.Put([]byte("b"), fmt.Append(nil, v))
		})
	}
	for round := range 20 {
		seq, runs := both(2*round), 0
		_, err := e.Update(context.Background(), kv.UpdateOptions{}, func(tx kv.Tx) error {
			runs++
			a := fmt.Append(nil, 2*round)
			if !tx.UnchangedSince([]byte("a"), seq) {
				v, _, err := tx.Get([]byte("a"))
				if err != nil {
					return err
				}
				a = v
			}
			if runs == 1 {
				both(2*round + 1)
			}
			b, _, err := tx.Get([]byte("b"))
			if err == nil && string(a) != string(b) {
				t.Errorf("round %d: a is %s and b is %s", round, a, b)
			}
			return err
		})
		check(t, err)
	}
}

// testUnchangedSinceBank is like testBank, but caches the balances and validates them with UnchangedSince.
// Every attempt of a transaction must see the correct total.
func testUnchangedSinceBank(t *testing.T, e kv.Engine) {
	const accounts, total, movers, moves = 8, 800, 4, 300
	type balance struct {
		n     int
		since kv.Seq
	}
	openAccounts(t, e, accounts, total)
	var known [accounts]atomic.Pointer[balance]
	balanceOf := func(tx kv.Tx, i int) (int, error) {
		if b := known[i].Load(); b != nil && tx.UnchangedSince(account(i), b.since) {
			return b.n, nil
		}
		v, _, err := tx.Get(account(i))
		if err != nil {
			return 0, err
		}
		return strconv.Atoi(string(v))
	}
	var wg sync.WaitGroup
	for m := range movers {
		rng := rand.New(rand.NewPCG(uint64(m), 11))
		wg.Go(func() {
			for range moves {
				from := rng.IntN(accounts)
				to := (from + 1 + rng.IntN(accounts-1)) % accounts
				amount := rng.IntN(20)
				var all [accounts]int
				seq, err := e.Update(context.Background(), kv.UpdateOptions{}, func(tx kv.Tx) (err error) {
					sum := 0
					for i := range all {
						if all[i], err = balanceOf(tx, i); err != nil {
							return err
						}
						sum += all[i]
					}
					if sum != total {
						t.Errorf("a transaction sees %d of %d: %v", sum, total, all)
					}
					all[from] -= amount
					all[to] += amount
					tx.Put(account(from), []byte(strconv.Itoa(all[from])))
					tx.Put(account(to), []byte(strconv.Itoa(all[to])))
					return nil
				})
				if err != nil {
					t.Error(err)
					return
				}
				known[from].Store(&balance{all[from], seq})
				known[to].Store(&balance{all[to], seq})
			}
		})
	}
	wg.Wait()
	read(t, e, func(r kv.Reader) {
		sum := 0
		for i := range accounts {
			n, _ := strconv.Atoi(get(t, r, string(account(i))))
			sum += n
		}
		if sum != total {
			t.Errorf("%d of %d are left", sum, total)
		}
	})
}

func testBlindAdds(t *testing.T, e kv.Engine) {
	const workers, adds = 8, 200
	before := e.Stats().Conflicts
	var wg sync.WaitGroup
	for range workers {
		wg.Go(func() {
			for i := range adds {
				update(t, e, func(tx kv.Tx) { tx.Add([]byte("n"), int64(i%3)-1); tx.Add([]byte("m"), 1) })
			}
		})
	}
	wg.Wait()
	if c := e.Stats().Conflicts - before; c != 0 {
		t.Errorf("blind adds conflicted %d times", c)
	}
	read(t, e, func(r kv.Reader) {
		if n := counter(t, r, "m"); n != workers*adds {
			t.Errorf("counter is %d after %d adds of 1", n, workers*adds)
		}
	})
}

func testCounterConflict(t *testing.T, e kv.Engine) {
	n := countAttempts(t, e, func(tx kv.Tx) { counter(t, tx, "n") }, func(tx kv.Tx) { tx.Add([]byte("n"), 1) })
	if n != 2 {
		t.Fatalf("a counter that was read and then added to: %d attempts, want 2", n)
	}
}

// testHotKey checks that concurrent read-modify-write transactions on one key all finish, and lose no update.
func testHotKey(t *testing.T, e kv.Engine) {
	const workers, each = 8, 100
	var wg sync.WaitGroup
	for range workers {
		wg.Go(func() {
			for range each {
				update(t, e, func(tx kv.Tx) {
					n, _ := strconv.Atoi(get(t, tx, "hot"))
					tx.Put([]byte("hot"), []byte(strconv.Itoa(n+1)))
				})
			}
		})
	}
	wg.Wait()
	read(t, e, func(r kv.Reader) {
		if got := get(t, r, "hot"); got != strconv.Itoa(workers*each) {
			t.Errorf("%d increments left %s", workers*each, got)
		}
	})
	// A transaction that conflicts repeatedly must be retried until it commits.
	tries := 0
	_, err := e.Update(context.Background(), kv.UpdateOptions{}, func(tx kv.Tx) error {
		get(t, tx, "hot")
		if tries++; tries <= 6 {
			put(t, e, "hot", strconv.Itoa(-tries))
		}
		tx.Put([]byte("hot"), []byte("won"))
		return nil
	})
	check(t, err)
	if tries != 7 {
		t.Errorf("committed at attempt %d, want 7", tries)
	}
}

// testStrictOrder checks that a view sees every transaction that returned before it began, and never sees
// only a part of a transaction.
func testStrictOrder(t *testing.T, e kv.Engine) {
	const rounds = 300
	ready := make(chan int)
	var wg sync.WaitGroup
	wg.Go(func() {
		defer close(ready)
		for i := range rounds {
			update(t, e, func(tx kv.Tx) {
				tx.Put([]byte("x"), []byte(strconv.Itoa(i)))
				tx.Put([]byte("y"), []byte(strconv.Itoa(i)))
			})
			ready <- i
		}
	})
	wg.Go(func() {
		for i := range ready {
			read(t, e, func(r kv.Reader) {
				x, _ := strconv.Atoi(get(t, r, "x"))
				y, _ := strconv.Atoi(get(t, r, "y"))
				if x != y || x < i {
					t.Errorf("after %d was committed a view shows x=%d y=%d", i, x, y)
				}
			})
		}
	})
	wg.Wait()
}

func testCloseBusy(t *testing.T, e kv.Engine) {
	var wg sync.WaitGroup
	started := make(chan struct{}, 4)
	for w := range 4 {
		wg.Go(func() {
			for i := 0; ; i++ {
				_, err := e.Update(context.Background(), kv.UpdateOptions{Sync: i%8 == 0}, func(tx kv.Tx) error {
					tx.Put(fmt.Appendf(nil, "%d/%d", w, i), nil)
					return nil
				})
				if i == 3 {
					started <- struct{}{}
				}
				if err != nil {
					if fsapi.KindOf(err) != fsapi.Closed {
						t.Errorf("Update while closing: %v", err)
					}
					return
				}
			}
		})
	}
	for range 4 {
		<-started
	}
	check(t, e.Close())
	wg.Wait()
}
