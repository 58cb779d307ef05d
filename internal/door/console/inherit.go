package console

// Inherit takes over the sessions of a console that c replaces, so that a change of its settings signs nobody
// out. They end as the options of c say. Call it before c serves.
func (c *Console) Inherit(before *Console) {
	before.sessions.mu.Lock()
	defer before.sessions.mu.Unlock()
	now := before.o.Clock.Now()
	for key, one := range before.sessions.by {
		if now.Before(before.sessions.ends(one)) {
			same := *one
			c.sessions.by[key] = &same
		}
	}
}
