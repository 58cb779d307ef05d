// The copies of a volume, folder or file, chosen by name. The server words the choices and their cost.
import { h, sh } from './dom.js'
import { get, post } from './api.js'
import { ask, toast } from './ask.js'
import { flag } from './paths.js'
import { proposalChoice } from './places.js'
import { du } from './usage.js'

const advanced = 'keys'

// currentProtection names the choice that is in effect and what it survives, with the policy's keys folded away.
/** @param {Api.Policy} p @param {Api.Protection | false} protection */
export function currentProtection(p, protection) {
  const c = protection ? protection.choices.find(c => c.current) : undefined
  return [
    c && [
      c.id === 'inherit' ? `${c.title}. ${c.text}` : c.title,
      h('div', h('small', c.survives_text, c.survived && ' This holds once its copies are written.')),
    ],
    p.note && h('p.warn', p.note),
    h('details', { open: !c }, h('summary', 'Policy keys'), h('code', p.effective), p.own && ` (its own: ${p.own})`),
  ]
}

/** @param {{ volume?: string, path: string }} at @returns {Promise<Api.Protection>} */
export const protectionOf = at => get('admin/protection', at).catch(e => ({ choices: [], note: e.message }))

// policyOf is the change of policy that the values of protectionFields ask for.
/** @param {Values} v */
export const policyOf = v => v.policy ?? 'copies=' + v.copies

// brief leaves out the explanation, with which a phone shows only two choices at a time.
/** @param {Api.Proposal} c */
const brief = c => proposalChoice(c.id === 'inherit' ? c : { ...c, text: '' })

// protectionFields offers the named choices, value first, and behind the last one a field for the keys of a policy.
/** @param {Api.Protection} protection @param {Omit<Field, 'name'>} keys @returns {Field[]} */
export function protectionFields({ choices, note }, keys, value = choices.find(c => c.current)?.id) {
  return [
    {
      name: 'copies',
      label: 'How it is kept',
      type: 'radio',
      hint: note,
      choices: [
        ...[...choices].sort((a, b) => Number(b.id === value) - Number(a.id === value)).map(brief),
        [advanced, [h('b', 'Advanced'), h('span', 'Other copies, compression, the trash and more, as policy keys.')]],
      ],
      value: value ?? advanced,
      rest: keys.rest,
    },
    { name: 'policy', placeholder: 'copies=hot:2 trash=30d', when: v => v.copies === advanced, ...keys },
  ]
}

/** @param {InVolume} here @param {string} path */
export async function chooseProtection(here, path) {
  const at = { volume: here.volume, path }
  const [p, protection] = await Promise.all([get('admin/policy', at), protectionOf(at)])
  const hint = `KEY=inherit removes one. Now: ${p.effective}`
  const asked = ask({
    title: 'Protection of ' + (path === '/' ? 'volume ' + here.volume : path),
    label: 'Set it',
    text: 'Folders and files below it that have their own choice keep it.',
    fields: protectionFields(protection, { label: 'Keys to change', value: p.own, hint, rest: true }),
    command: v =>
      (policyOf(v) ? `strake policy set ${sh(path)} ${policyOf(v)}` : `strake policy unset ${sh(path)}`) + flag(here),
    go: async v => {
      await post('admin/policy', { ...at, policy: policyOf(v) })
      toast('The policy is in effect. Existing data is converted in the background.')
    },
  })
  const open = new AbortController()
  if (protection.choices.length) showCosts(at, open.signal).catch(() => {}) // the rates stay, and are right too
  return asked.finally(() => open.abort())
}

// showCosts replaces the rates in the open form by amounts, so that nobody has to wait for a large folder to be counted.
/** @param {{ volume: string, path: string }} at @param {AbortSignal} signal */
async function showCosts(at, signal) {
  const group = document.getElementById('ask-copies')
  const { savings } = await du(at, signal, true)
  for (const c of (await get('admin/protection', { ...at, bytes: savings?.stored_bytes })).choices)
    group?.querySelector(`[value="${CSS.escape(c.id)}"] + span`)?.replaceWith(h('span', brief(c)[1]))
}
