// The copies of a volume, folder or file, chosen by name. The server words the choices and their cost.
import { h, sh } from './dom.js'
import { get, post } from './api.js'
import { ask, toast } from './ask.js'
import { proposalChoice } from './places.js'
import { du } from './usage.js'

const advanced = 'keys'

// currentProtection names the choice that is in effect, and what it survives.
/** @param {Api.Protection} protection */
export function currentProtection({ choices }) {
  const c = choices.find(c => c.current)
  return (
    c && [
      c.id === 'inherit' ? `${c.title}. ${c.text}` : c.title,
      h('div', h('small', c.survives_text, c.survived && ' This holds once its copies are written.')),
    ]
  )
}

/** @param {InVolume} here @param {string} path */
export async function chooseProtection(here, path) {
  const at = { volume: here.volume, path },
    flag = here.main ? '' : ' -V ' + sh(here.volume)
  const [p, { choices, note }] = await Promise.all([
    get('admin/policy', at),
    get('admin/protection', at).catch(e => /** @type {Api.Protection} */ ({ choices: [], note: e.message })),
  ])
  /** @param {Values} v */
  const typed = v => !choices.length || v.copies === advanced
  /** @param {Values} v */
  const change = v => (typed(v) ? v.policy : 'copies=' + v.copies)
  const asked = ask({
    title: 'Protection of ' + (path === '/' ? 'volume ' + here.volume : path),
    label: 'Set it',
    text: choices.length ? 'Folders and files below it that have their own choice keep it.' : note,
    fields: [
      {
        name: 'copies',
        label: 'How it is kept',
        type: 'radio',
        hint: note,
        choices: [
          ...choices.map(proposalChoice),
          [advanced, [h('b', 'Advanced'), h('span', 'Other copies, compression, the trash and more, as policy keys.')]],
        ],
        value: choices.find(c => c.current)?.id ?? advanced,
        when: () => choices.length > 0,
        rest: true,
      },
      {
        name: 'policy',
        label: 'Keys to change',
        value: p.own,
        placeholder: 'copies=hot:2 trash=30d',
        hint: `KEY=inherit removes one. Now: ${p.effective}`,
        when: typed,
        rest: true,
      },
    ],
    command: v =>
      change(v) ? `strake policy set ${sh(path)} ${change(v)}${flag}` : `strake policy unset ${sh(path)}${flag}`,
    go: async v => {
      await post('admin/policy', { ...at, policy: change(v) })
      toast('The policy is in effect. Existing data is converted in the background.')
    },
  })
  const open = new AbortController()
  if (choices.length) showCosts(at, open.signal).catch(() => {}) // the rates stay, and are right too
  return asked.finally(() => open.abort())
}

// showCosts replaces the rates in the open form by amounts, so that nobody has to wait for a large folder to be counted.
/** @param {{ volume: string, path: string }} at @param {AbortSignal} signal */
async function showCosts(at, signal) {
  const group = document.getElementById('ask-copies')
  const { savings } = await du(at, signal, true)
  for (const c of (await get('admin/protection', { ...at, bytes: savings?.stored_bytes })).choices)
    group?.querySelector(`[value="${CSS.escape(c.id)}"] + span`)?.replaceWith(h('span', proposalChoice(c)[1]))
}
