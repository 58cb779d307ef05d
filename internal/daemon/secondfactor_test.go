package daemon

import (
	"encoding/json"
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/pquerna/otp/totp"

	"github.com/strakefs/strake/internal/auth/iam"
	"github.com/strakefs/strake/internal/client"
	"github.com/strakefs/strake/internal/core/api"
)

// consoleSession signs in to the console, and returns the headers with which its pages make requests.
func (r *linkRig) consoleSession(user, password, code string) []string {
	r.t.Helper()
	resp, err := http.Post(r.rest+"/console/session", "application/json", strings.NewReader(consoleCredentials(user, password, code)))
	r.must(err)
	defer resp.Body.Close()
	var told struct{ CSRF, Message string }
	if r.must(json.NewDecoder(resp.Body).Decode(&told)); told.CSRF == "" {
		r.t.Fatalf("%s is not signed in: %s", user, told.Message)
	}
	return []string{"Cookie: " + resp.Cookies()[0].Name + "=" + resp.Cookies()[0].Value, "Strake-Csrf: " + told.CSRF}
}

func consoleCredentials(user, password, code string) string {
	return fmt.Sprintf(`{"user": %q, "password": %q, "code": %q}`, user, password, code)
}

// The user is an administrator, who needs no old password to set a new one.
func TestSecondFactor(t *testing.T) {
	t.Parallel()
	f := newFamily(t)
	r := &linkRig{tokenRig: f.tokenRig, rest: f.s.restURL()}
	const password = "carl's password"
	f.as("", 200, "", "POST /v1/admin/people", `{"name": "carl", "password": "carl's password", "admin": true}`)
	key, err := f.s.store.Users.CreateKey(t.Context(), iam.AccessKey{User: "carl"})
	f.must(err)
	browser, byKey := r.consoleSession("carl", password, ""), r.consoleSession("carl", key.Secret, "")

	var offer api.SecondFactorOffer
	f.must(json.Unmarshal([]byte(r.expect(200, "otpauth://totp/Strake:carl@nas?", "POST", r.rest+"/v1/second-factor/begin", `{"server": "nas"}`, browser...)), &offer))
	code, err := totp.GenerateCode(offer.Secret, time.Now())
	f.must(err)
	enable := func(status int, words, password, code string) string {
		t.Helper()
		return r.expect(status, words, "POST", r.rest+"/v1/second-factor", fmt.Sprintf(`{"password": %q, "secret": %q, "code": %q}`, password, offer.Secret, code), browser...)
	}
	enable(403, `"field":"password"`, key.Secret, code)
	enable(400, `"field":"code"`, password, "12345")
	var recovery api.RecoveryCodes
	f.must(json.Unmarshal([]byte(enable(200, "", password, code)), &recovery))

	// The password alone opens nothing, and the sessions from before have ended.
	for _, session := range [][]string{browser, byKey} {
		r.expect(401, "", "GET", r.rest+"/v1/me", "", session...)
	}
	f.as("carl", 401, "app password", "GET /v1/me", "")
	f.as("carl", 401, "", "PROPFIND /home/carl", "")
	f.as("carl", 401, "app password", "GET /v1/remote/user/servers", "")
	r.expect(401, `"field":"code"`, "POST", r.rest+"/console/session", consoleCredentials("carl", password, ""))
	r.expect(401, "used already", "POST", r.rest+"/console/session", consoleCredentials("carl", password, code))

	// A key reaches the files, and not the account.
	withKey, confirmed := "carl:"+key.Secret, `{"password": "carl's password"}`
	f.as(withKey, 207, "", "PROPFIND /home/carl", "")
	for _, name := range []string{"carl", key.ID} {
		r.expect(401, "not with an app password", "POST", r.rest+"/console/session", consoleCredentials(name, key.Secret, recovery.Codes[0]))
	}
	for _, route := range []string{"password", "second-factor", "second-factor/remove", "second-factor/recovery-codes"} {
		f.as(withKey, 403, "has a second factor", "POST /v1/"+route, confirmed)
	}
	f.as(withKey, 403, "has a second factor", "POST /v1/admin/console/link", "{}")
	for _, who := range []string{withKey, ""} {
		f.as(who, 403, "own machine", "POST /v1/admin/users/reset-second-factor", `{"name": "carl"}`)
	}

	browser = r.consoleSession("carl", password, recovery.Codes[0])
	r.expect(200, `"second_factor":true,"recovery_codes":9`, "GET", r.rest+"/v1/me", "", browser...)
	r.expect(403, "present password", "POST", r.rest+"/v1/second-factor/remove", `{"password": "a guess"}`, browser...)
	r.expect(200, "", "POST", r.rest+"/v1/password", `{"old": "carl's password", "password": "carl's password"}`, browser...)
	f.as("carl", 401, "app password", "GET /v1/me", "")

	browser = r.consoleSession("carl", password, recovery.Codes[1])
	_, err = client.Call[api.Empty](t.Context(), client.Dial("", "", f.s.store.Dir.Path), "POST", "/v1/admin/users/reset-second-factor", api.Named{Name: "Carl"})
	f.must(err)
	r.expect(401, "", "GET", r.rest+"/v1/me", "", browser...)
	f.as("carl", 200, "", "GET /v1/me", "")
}
