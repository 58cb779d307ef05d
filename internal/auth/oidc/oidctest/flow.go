package oidctest

import (
	"cmp"
	"crypto/rand"
	"crypto/sha256"
	"fmt"
	"html"
	"maps"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"time"
)

// Client is the registration of ClientID for the authorization code flow.
type Client struct {
	Redirect string
	Secret   string // "": a public client
	Claims   Claims // as for Token
	Scope    string // the granted scopes that the token endpoint reports
	// UserInfo is that endpoint's response to any token: Claims, or a string with a signed JWT. If it is nil,
	// the endpoint accepts only the code flow's access token, and returns only the subject.
	UserInfo any
}

const accessToken = "opaque"

// Register replaces the client.
func (i *Issuer) Register(c Client) {
	i.mu.Lock()
	defer i.mu.Unlock()
	i.client = c
}

// authorize shows a page whose link signs in. The header Location has that link, too, for programs.
func (i *Issuer) authorize(w http.ResponseWriter, r *http.Request) {
	i.mu.Lock()
	defer i.mu.Unlock()
	q := r.URL.Query()
	if q.Get("client_id") != ClientID || q.Get("redirect_uri") != i.client.Redirect || q.Get("response_type") != "code" ||
		q.Get("code_challenge_method") != "S256" || !slices.Contains(strings.Fields(q.Get("scope")), "openid") {
		http.Error(w, "invalid request", http.StatusBadRequest)
		return
	}
	code := rand.Text()
	i.codes[code] = q
	back := i.client.Redirect + "?" + url.Values{"code": {code}, "state": {q.Get("state")}}.Encode()
	w.Header().Set("Location", back)
	w.Header().Set("Content-Type", "text/html")
	_, _ = fmt.Fprintf(w, `<link rel="icon" href="data:,"><a id="allow" href="%s">Allow</a>`, html.EscapeString(back)) // the client may have gone
}

// token exchanges a code, once.
func (i *Issuer) token(w http.ResponseWriter, r *http.Request) {
	code := r.PostFormValue("code")
	i.mu.Lock()
	client, authRequest, down := i.client, i.codes[code], i.down
	delete(i.codes, code)
	i.mu.Unlock()
	id, secret, ok := r.BasicAuth()
	if !ok {
		id = r.PostFormValue("client_id")
	}
	secret, _ = url.QueryUnescape(secret)
	challenge := sha256.Sum256([]byte(r.PostFormValue("code_verifier")))
	refusal := ""
	switch {
	case down:
	case id != ClientID || secret != client.Secret:
		refusal = "invalid_client"
	case authRequest.Get("code_challenge") != Encode(challenge[:]) || r.PostFormValue("redirect_uri") != client.Redirect:
		refusal = "invalid_grant"
	}
	if refusal != "" {
		w.Header().Set("Content-Type", "application/json")
		w.WriteHeader(http.StatusBadRequest)
		i.writeJSON(w, map[string]string{"error": refusal})
		return
	}
	claims := Claims{"nonce": authRequest.Get("nonce")}
	maps.Copy(claims, client.Claims)
	i.writeJSON(w, map[string]string{"access_token": accessToken, "scope": client.Scope, "token_type": "Bearer", "id_token": i.Token(time.Now(), claims)})
}

func (i *Issuer) userInfo(w http.ResponseWriter, r *http.Request) {
	i.mu.Lock()
	client := i.client
	i.mu.Unlock()
	switch signed, isSigned := client.UserInfo.(string); {
	case isSigned:
		w.Header().Set("Content-Type", "application/jwt")
		_, _ = fmt.Fprint(w, signed) // the client may have gone
	case client.UserInfo != nil:
		i.writeJSON(w, client.UserInfo)
	case r.Header.Get("Authorization") == "Bearer "+accessToken:
		i.writeJSON(w, Claims{"sub": cmp.Or(client.Claims["sub"], "ann")})
	default:
		w.WriteHeader(http.StatusUnauthorized)
	}
}
