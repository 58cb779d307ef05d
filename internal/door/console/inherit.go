package console

// Inherit copies the live sessions of the console that c replaces, so that a change of settings signs no user
// out. The timeouts of c apply to them. Call it before c serves requests.
func (c *Console) Inherit(before *Console) {
	before.sessions.mu.Lock()
	defer before.sessions.mu.Unlock()
	now := before.o.Clock.Now()
	for key, sess := range before.sessions.byHash {
		if now.Before(before.sessions.expiry(sess)) {
			same := *sess
			c.sessions.byHash[key] = &same
		}
	}
}
