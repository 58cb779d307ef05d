// One more copy on a new drive, and the copies that are in their grace period.
import { h, bytes, section, sh, time, command } from './dom.js'
import { get, post, mayAdmin } from './api.js'
import { ask, attempt, toast } from './ask.js'

// offerMirror asks whether drive d is to give the files another copy. Unless the person wished for it, it asks only
// where that helps.
/** @param {Api.Drive} d @param {boolean} [wished] */
export async function offerMirror(d, wished) {
  /** @type {Partial<Api.Mirror>} */
  const plan = await get('admin/mirror', { tier: d.tier }).catch(e => ({ text: e.message }))
  if (!plan.recommended && !wished) return false
  return ask({
    title: `Keep another copy with ${d.name}?`,
    label: 'Keep another copy',
    text: [
      plan.text,
      plan.copies && (plan.copies === plan.before ? 'That is so already.' : 'Otherwise the drive only adds space.'),
      plan.note,
    ],
    command: () => `strake drive mirror ${sh(d.name)}`,
    go: async () => {
      await post('admin/mirror', { tier: d.tier })
      toast('Strake copies the existing files in the background.')
    },
  })
}

// surplusCard lists the copies that a changed policy no longer asks for, from the status s.
/** @param {Api.Status} s */
export function surplusCard(s) {
  if (!s.surplus) return null
  /** @param {Action} fn @param {string} done */
  const act = (fn, done) => () =>
    attempt(async () => {
      await fn()
      toast(done)
    })
  /** @param {Api.Surplus} x */
  const undo = x =>
    x.path
      ? post('admin/policy', { volume: x.volume, path: x.path, policy: x.policy })
      : post('admin/volumes/set', { name: x.volume, policy: x.policy })
  return section(
    'Copies that will be removed',
    s.surplus.map(x => [
      h(
        'p',
        `The policy of ${x.path ? x.path + ' in ' : ''}volume ${x.volume} no longer asks for the copies on ${x.drives.join(', ')}. They stay until `,
        time(x.until),
        ', unless space runs short.',
      ),
      x.undo &&
        h(
          'p',
          command(x.undo),
          ' ',
          mayAdmin() && h('button.inline', { onclick: act(() => undo(x), 'The copies stay.') }, 'Undo the change'),
        ),
    ]),
    mayAdmin() &&
      h(
        'div.row',
        h(
          'button',
          { onclick: act(() => post('admin/gc', { surplus: true }), 'The copies are removed in the background.') },
          'Remove them now',
        ),
      ),
  )
}

// quarantineCard shows the space that quarantined data takes, from the status s.
/** @param {Api.Status} s */
export function quarantineCard(s) {
  if (!s.quarantine?.bytes) return null
  return section(
    'Quarantined data',
    h('p', `A crash, rollback or take-over has left ${bytes(s.quarantine.bytes)} on the drives that no file uses.`),
    h('p', 'See why and how long it is kept: ', command('strake quarantine list')),
    h('p', 'Delete it now: ', command('strake quarantine release')),
  )
}
