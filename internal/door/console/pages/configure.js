// Changing the shared settings, a table of keys at a time, without locking oneself out.
import { h, sh, command } from './dom.js'
import { post } from './api.js'
import { ask, toast } from './ask.js'
import { Wrong } from './form.js'
import { loopback, moving } from './network.js'

const levels = ['info', 'warning', 'critical']
/** @type {Record<string, Choice[]>} */
const choices = {
  'tls.mode': ['off', 'own', 'files', 'acme'],
  'nfs.portmap': ['auto', 'on', 'off'],
  'notify.level': levels,
}
/** @param {Api.Setting} s @returns {Choice[] | undefined} */
const choicesOf = s =>
  ['true', 'false'].includes(usual(s))
    ? [
        ['true', 'yes'],
        ['false', 'no'],
      ]
    : choices[s.key]
/** @param {Api.Setting} s */
const usual = s => s.usual ?? ''
/** @param {string} key */
export const tableOf = key => key.split('.')[0]

// A mistake in these can cut the browser off in ways that cannot be foreseen, such as a certificate that it refuses.
/** @param {string} key */
const delicate = key => ['rest', 'tls'].includes(tableOf(key))

// fixed says why a setting cannot be changed here; nothing if it can.
/** @param {Api.Setting} s @param {string | undefined} file */
export function fixed(s, file) {
  const where = file || 'a configuration file (strake serve --config FILE)'
  if (/\.\d+\./.test(s.key) && s.origin === 'shared')
    return 'Part of a list, which strake config set --file FILE replaces as a whole.'
  if (s.origin === 'flag') return 'Fixed by a flag that the server was started with.'
  if (s.fixed_by && s.fixed_by !== s.key) return `Fixed, as ${s.fixed_by} is set in ${where}.`
  if (s.origin === 'file') return `Fixed by ${where}: change it there, and restart.`
  return s.live ? '' : `Belongs to this machine: set it in ${where}, and restart.`
}

// change asks for the keys of one table.
/** @param {string} title @param {string} table @param {Api.Settings} settings */
export function change(title, table, { file, settings: all }) {
  const keys = all.filter(s => s.live && tableOf(s.key) === table),
    free = keys.filter(s => !fixed(s, file))
  /** @param {Api.Setting} s */
  const shown = s => (s.secret || (s.origin !== 'shared' && !choicesOf(s)) ? '' : s.value)
  /** @param {Values} v */
  const changes = v =>
    Object.fromEntries(free.filter(s => v[s.key] !== shown(s)).map(s => [s.key, v[s.key] || usual(s)]))
  const fields = free.map(s => ({
    name: s.key,
    label: s.key,
    hint: s.doc,
    value: shown(s),
    choices: choicesOf(s),
    type: s.secret ? 'password' : 'text',
    placeholder: s.secret ? s.value && 'unchanged' : usual(s),
  }))
  return ask({
    title,
    label: 'Save',
    text: h(
      'div.stack',
      h('p', 'A change holds at once, without a restart. An empty field has its default.'),
      keys.filter(s => fixed(s, file)).map(s => h('p', h('code', `${s.key} = ${s.value}`), ' ', fixed(s, file))),
    ),
    fields: [...fields, delicate(table) && wayBack(v => Object.keys(changes(v)).length > 0)].filter(Boolean),
    command: v => typed(changes(v), all),
    go: v => apply(changes(v), all),
  })
}

// reset gives keys their defaults again.
/** @param {string} title @param {Api.Setting[]} keys @param {Api.Settings} settings */
export function reset(title, keys, { settings: all }) {
  const changes = Object.fromEntries(keys.map(s => [s.key, usual(s)]))
  return ask({
    title: `Reset ${title}`,
    label: 'Reset',
    text: h(
      'ul.plain',
      keys.map(s => h('li', h('code', s.key), usual(s) ? ` will be ${usual(s)}` : ' will be empty')),
    ),
    fields: keys.some(s => delicate(s.key)) ? [wayBack()] : [],
    command: () => typed(changes, all),
    go: () => apply(changes, all),
  })
}

/** @param {Field['when']} [when] */
const wayBack = when => ({
  name: 'sure',
  label: 'I can type commands on the server',
  type: 'checkbox',
  required: true,
  when,
  hint: [
    'If the console no longer answers, this brings it back on the server itself: ',
    command('strake config unset rest tls'),
  ],
})

/** @param {Record<string, string>} changes @param {Api.Setting[]} all */
function typed(changes, all) {
  const list = all.filter(s => s.key in changes)
  if (!list.length) return 'strake config set KEY=VALUE'
  if (list.every(s => changes[s.key] === usual(s))) return 'strake config unset ' + list.map(s => s.key).join(' ')
  return 'strake config set ' + list.map(s => sh(`${s.key}=${s.secret ? 'SECRET' : changes[s.key]}`)).join(' ')
}

// door is how a door listens with some values.
/** @param {string} name @param {Record<string, string>} values */
function door(name, values) {
  const [, host, port] = /^(.*):(\d+)$/.exec(values[name + '.listen']) || []
  return {
    host,
    port,
    beyond: host !== undefined && !loopback(host),
    secure: !!values[name + '.tls_cert'] || values['tls.mode'] !== 'off',
  }
}

// guard refuses what would surely lock this browser out, or show passwords to the network.
/** @param {Record<string, string>} was @param {Record<string, string>} now */
function guard(was, now) {
  const instead = 'If that is what you want, type the command below on the server.'
  const rest = door('rest', now),
    before = door('rest', was)
  if (now['console.enabled'] === 'false')
    throw new Wrong('console.enabled', `This would lock you out of the console. ${instead}`)
  if (now['rest.listen'] !== was['rest.listen']) {
    if (now['rest.listen'] === 'off' || rest.port === '0')
      throw new Wrong('rest.listen', `This would lock you out of the console. ${instead}`)
    if (before.beyond && rest.port && !rest.beyond && !loopback(location.hostname))
      throw new Wrong('rest.listen', `This would lock this browser out, as it is on another machine. ${instead}`)
  }
  for (const name of ['rest', 'webdav', 's3']) {
    /** @param {Record<string, string>} values */
    const plain = values => door(name, values).beyond && !door(name, values).secure
    if (plain(now) && !plain(was)) {
      throw new Wrong(
        now['tls.mode'] === was['tls.mode'] ? name + '.listen' : 'tls.mode',
        `${name}.listen would be on the network without HTTPS, and show passwords and files on the way. Use the Network section to open or close the server. ${instead}`,
      )
    }
  }
}

// address is where this browser finds the console after a change.
/** @param {Record<string, string>} was @param {Record<string, string>} now */
function address(was, now) {
  const before = door('rest', was),
    after = door('rest', now),
    to = new URL(location.href)
  if (after.secure !== before.secure) to.protocol = after.secure ? 'https:' : 'http:'
  if (after.port && after.port !== before.port) to.port = after.port
  if (after.host !== before.host && after.host && !['0.0.0.0', '[::]'].includes(after.host)) to.hostname = after.host
  return to
}

/** @param {Record<string, string>} changes @param {Api.Setting[]} all */
async function apply(changes, all) {
  const list = all.filter(s => s.key in changes)
  if (!list.length) return true
  const was = Object.fromEntries(all.map(s => [s.key, s.value])),
    now = { ...was, ...changes }
  guard(was, now)
  const to = address(was, now)
  const send = async () => {
    const { notes = [] } = await post('admin/config', {
      set: Object.fromEntries(list.filter(s => changes[s.key] !== usual(s)).map(s => [s.key, changes[s.key]])),
      unset: list.filter(s => changes[s.key] === usual(s)).map(s => s.key),
    })
    toast(['Saved.', ...notes].join(' '))
    return to
  }
  return to.origin === location.origin ? send() : moving(send)
}
