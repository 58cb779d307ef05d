package message

import (
	"math/rand/v2"
	"reflect"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/strakefs/strake/internal/core/fsapi"
)

// all is one of each message.
func all() []Message {
	return []Message{
		&Hello{}, &Welcome{}, &Empty{}, &Named{}, &Inode{}, &Attr{}, &Setattr{}, &Access{}, &Text{}, &Make{}, &Opened{}, &Link{},
		&Rename{}, &Open{}, &Xattr{}, &Octets{}, &Texts{}, &StatFS{}, &Batch{}, &Attrs{}, &DirName{}, &Range{}, &Write{}, &Written{},
		&Flush{}, &Sync{}, &Allocate{}, &Number{}, &CopyRange{}, &Lock{}, &ReadDir{}, &Entries{}, &Reopen{}, &ReopenToken{}, &Changes{}, &Committed{}, &Locate{}, &Located{}, &StageWrite{}, &WriteID{}, &Resend{},
		&LookupReply{}, &BatchReply{}, &Arrive{}, &Admitted{}, &Ack{}, &HardLinks{}, &CachedResult{},
		&Enroll{}, &Enrolled{}, &NFSClient{}, &Claim{}, &NFSClientNotice{}, &WriteBack{}, &Loss{},
		&MknodReply{}, &InoRequest{}, &InoGrant{}, &LeaseDir{}, &LeasedDir{}, &Xattrs{}, &Deferred{}, &Applied{}, &Batches{}, &BatchesReply{},
	}
}

// fill gives every field of v, however deep, a value that is not zero, but for those that never
// cross the wire.
func fill(v reflect.Value, r *rand.Rand) {
	switch v.Kind() {
	case reflect.Pointer:
		v.Set(reflect.New(v.Type().Elem()))
		fill(v.Elem(), r)
	case reflect.Struct:
		if v.Type() == reflect.TypeFor[time.Time]() {
			v.Set(reflect.ValueOf(time.Unix(r.Int64N(1<<40)-1<<39, r.Int64N(1e9))))
			return
		}
		if v.Type() == reflect.TypeFor[fsapi.Call]() { // the server knows whose call it is
			return
		}
		for i := range v.NumField() {
			fill(v.Field(i), r)
		}
		if c, ok := v.Addr().Interface().(*fsapi.Cred); ok { // only the server grants these
			c.FSetID, c.Door = false, fsapi.ParseDoor(c.Door.Name)
			c.Deletion = 0
		}
		switch v.Addr().Interface().(type) {
		case *Named: // the only message that carries it
			v.FieldByName("Cred").FieldByName("Deletion").SetUint(1 + r.Uint64N(1<<62))
		case *fsapi.Dirent:
			v.FieldByName("NoXattrs").SetZero()
		case *Enroll: // the server knows the session
			v.FieldByName("Enrollment").FieldByName("Session").SetZero()
		case *Welcome:
			user := v.FieldByName("User").Interface().(*fsapi.Cred)
			user.Client, user.NoWait, user.Account = 0, false, 0
		case *Access, *PathAhead, *DeferredChange, *ReadDir, *LeaseDir: // they meet no delegation or share reservation
			c := v.FieldByName("Cred").Addr().Interface().(*fsapi.Cred)
			c.Client, c.NoWait, c.Account = 0, false, 0
		}
		if c, ok := v.Addr().Interface().(*DeferredChange); ok { // it has either Replaced or Off
			if r.IntN(2) == 0 || c.Kind == DeferReplace {
				c.Kind, c.Off = DeferReplace, 0
			} else {
				c.Replaced = 0
			}
		}
		if a, ok := v.Addr().Interface().(*fsapi.Attr); ok { // it has either a device number or a content version
			if a.Type == fsapi.TypeRegular || r.IntN(2) == 0 {
				a.Type, a.Rdev = fsapi.TypeRegular, 0
			} else {
				a.Skew = 0
			}
		}
	case reflect.Slice:
		v.Set(reflect.MakeSlice(v.Type(), 3, 3))
		for i := range v.Len() {
			fill(v.Index(i), r)
		}
	case reflect.Array:
		for i := range v.Len() {
			fill(v.Index(i), r)
		}
	case reflect.String:
		v.SetString(string([]byte{byte('a' + r.IntN(26)), 0xff, 0}))
	case reflect.Func:
	case reflect.Bool:
		v.SetBool(true)
	case reflect.Int, reflect.Int64:
		v.SetInt(-1 - r.Int64N(1<<60))
	default:
		v.SetUint(1 + r.Uint64N(200))
	}
}

// TestRoundTrip finds fields that are forgotten, or written and read in different ways.
func TestRoundTrip(t *testing.T) {
	r := rand.New(rand.NewPCG(1, 2))
	for _, m := range all() {
		fill(reflect.ValueOf(m).Elem(), r)
		b := Marshal(m)
		got := reflect.New(reflect.TypeOf(m).Elem()).Interface().(Message)
		if err := Unmarshal(b, got); err != nil {
			t.Errorf("%T: %v", m, err)
			continue
		}
		if d := cmp.Diff(m, got); d != "" {
			t.Errorf("%T changed (-sent +got):\n%s", m, d)
		}
		if err := Unmarshal(append(b, 1, 2, 3), reflect.New(reflect.TypeOf(m).Elem()).Interface().(Message)); err != nil {
			t.Errorf("%T with fields of a later version: %v", m, err)
		}
	}
}

// TestOlder reads a message that ends before the newest fields.
func TestOlder(t *testing.T) {
	b := Marshal(&Hello{Session: 7, Bulk: true, Volume: "v"})
	var h Hello
	if err := Unmarshal(b[:5], &h); err != nil || h.Session != 7 || h.Volume != "v" || h.Host != "" {
		t.Errorf("%+v, %v", h, err)
	}
}

func FuzzUnmarshal(f *testing.F) {
	r := rand.New(rand.NewPCG(3, 4))
	for i, m := range all() {
		fill(reflect.ValueOf(m).Elem(), r)
		f.Add(uint8(i), Marshal(m))
	}
	f.Fuzz(func(t *testing.T, kind uint8, b []byte) {
		m := all()[int(kind)%len(all())]
		if Unmarshal(b, m) != nil {
			return
		}
		again := reflect.New(reflect.TypeOf(m).Elem()).Interface().(Message)
		if err := Unmarshal(Marshal(m), again); err != nil {
			t.Fatalf("%T: %v", m, err)
		}
		if d := cmp.Diff(m, again); d != "" {
			t.Fatalf("%T changed:\n%s", m, d)
		}
	})
}
