// The audit log: who did what.
import { h, section, heading, table, time } from './dom.js'
import { get } from './api.js'
import { attempt } from './ask.js'

/** @param {HTMLElement} main @param {Place} at */
export default async function open(main, at) {
  const q = { user: at.query.get('user') || '', text: at.query.get('text') || '' }
  const body = h('div')
  /** @param {string} [before] */
  const look = async before => {
    const l = await get('admin/audit', { ...q, limit: 100, before })
    body.querySelector('button.more')?.remove()
    if (l.off) {
      body.append(h('p', 'The audit log is disabled: users.audit is off in the configuration.'))
      return
    }
    for (const u of l.unread || [])
      body.append(
        h(
          'p.bad',
          `The audit log of node ${u.node} cannot be read, so events that only it has are missing: ${u.error}`,
        ),
      )
    body.append(
      table(
        ['When', 'Who', 'Did', 'To', 'Answer'],
        l.events.map(e => [
          time(e.time),
          [e.user || 'nobody', h('br'), h('small', `${e.address || ''} ${e.door}`)],
          e.action,
          e.resource || '',
          h('span' + (e.status >= 400 ? '.bad' : ''), e.status),
        ]),
      ),
    )
    if (l.events.length === 100)
      body.append(h('button.more', { onclick: () => attempt(() => look(l.events.at(-1)?.time)) }, 'Older'))
  }
  /** @param {'user' | 'text'} name @param {string} label */
  const field = (name, label) =>
    h('input', {
      type: 'search',
      value: q[name],
      placeholder: label,
      'aria-label': label,
      onchange: e => {
        q[name] = e.target.value
        body.replaceChildren()
        attempt(() => look())
      },
    })
  await look()
  main.append(section('', heading('Audit log', field('user', 'Who'), field('text', 'What')), body))
}
