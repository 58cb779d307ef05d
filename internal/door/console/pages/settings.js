// Settings: the network, the configuration, the doors, the keys.
import { h, section, table, sh, bytes } from './dom.js'
import { get, post } from './api.js'
import { ask, attempt, toast } from './ask.js'
import { Wrong } from './form.js'
import { act, redraw } from './page.js'
import { oidcHelp } from './oidc.js'
import { networkPanel } from './network.js'
import { change, reset, fixed, tableOf } from './configure.js'

/** @param {HTMLElement} main */
export default async function open(main) {
  const [s, config, keys, network] = await Promise.all([
    get('status'),
    get('admin/config'),
    get('admin/keys'),
    networkPanel(redraw),
  ])
  main.append(
    h('div.row.head', h('h1', 'Settings'), h('a.button', { href: '#setup' }, 'Set-up guide')),
    section('Network', network.panel),
    topics(config),
    doors(s),
    encryption(keys),
    settings(config),
  )
}

/** @param {string} text @param {string} about @param {Action} fn */
const button = (text, about, fn) => h('button', { 'aria-label': `${text} ${about}`, onclick: act(fn) }, text)

/** @type {Record<string, string>} */
const titles = {
  notify: 'Alerts by e-mail, and the heartbeat',
  discovery: 'Name in the network',
  console: 'Console',
  tls: 'HTTPS',
  rest: 'Address of the console and REST',
  webdav: 'WebDAV',
  s3: 'S3',
  oidc: 'Sign-in with another service',
  http: 'Reverse proxies',
  nfs: 'NFS',
  nbd: 'NBD',
  ninep: '9P',
}

/** @param {Api.Settings} config */
function topics(config) {
  return section(
    'Options',
    h('p', 'These change at once, without a restart.'),
    h(
      'ul.topics',
      Object.entries(titles).map(([name, title]) => {
        const keys = config.settings.filter(s => s.live && tableOf(s.key) === name),
          set = keys.filter(s => s.origin === 'shared'),
          other = keys.filter(s => !s.default)
        return h(
          'li',
          { 'data-table': name },
          h(
            'div',
            h('b', title),
            h('div', other.length ? other.map(s => [h('code', `${s.key} = ${s.value}`), ' ']) : h('small', 'defaults')),
            name === 'oidc' && oidcHelp(),
          ),
          set.length > 0 && button('Reset…', title, () => reset(title, set, config)),
          button('Change…', title, () => change(title, name, config)),
        )
      }),
    ),
  )
}

/** @param {Api.Status} s */
function doors(s) {
  return section(
    'Doors',
    h('p', 'How clients reach the files.'),
    table(
      ['Door', 'Where', 'Connections'],
      [
        [h('b', 'console, REST'), h('code', s.urls?.[0] || 'off'), ''],
        ...s.doors.map(d => [
          h('b', d.name),
          h('code', d.url || d.address || d.socket || 'this machine'),
          d.connections || '',
        ]),
      ],
    ),
  )
}

/** @param {Api.Keys} keys */
function encryption({ keys, wrappings, reencrypt, password }) {
  const passwd = () =>
    ask({
      title: 'Change the password',
      label: 'Change it',
      text: 'It opens the keys, without which nothing can be read. Keep the new one somewhere else, too.',
      fields: [
        { name: 'old', label: 'The old one', type: 'password', required: true, rest: true },
        { name: 'new', label: 'The new one', type: 'password', required: true },
        { name: 'again', label: 'The new one again', type: 'password', required: true },
      ],
      command: () => 'strake key passwd',
      go: async v => {
        if (v.new !== v.again) throw new Wrong('again', 'The new passwords differ.')
        await post('admin/keys/passwd', { old: v.old, new: v.new })
        toast('The password is changed.')
      },
    })
  /** @param {Api.Key} k */
  const rotate = k =>
    ask({
      title: `New key for ${k.volume}`,
      label: 'Make it',
      text: 'New data is encrypted with it at once, the rest in the background.',
      command: () => `strake key rotate ${sh(k.volume)}`,
      go: async () => {
        await post('admin/keys/rotate', { volume: k.volume }, 'This downloads from a bucket')
        toast('Done.')
      },
    })
  return section(
    '',
    h('div.row.head', h('h2', 'Keys'), h('button', { onclick: () => attempt(passwd) }, 'Change the password…')),
    table(
      ['Volume', 'Key', 'Cipher', ''],
      keys.map(k => [
        k.volume,
        `version ${k.version}${k.current ? '' : ', old'}`,
        k.cipher,
        k.current && h('button', { onclick: () => attempt(() => rotate(k)) }, 'New key…'),
      ]),
    ),
    h('p', 'What opens them: ' + wrappings.map(w => w.name).join(', ')),
    password === 'disk' &&
      h(
        'p',
        'The password lies in clear on the server, so a thief can read all files. ',
        h('code', 'strake key protect'),
        ' prevents that.',
      ),
    password === 'memory' &&
      h('p', 'The password is on no disk. After each boot, give it with ', h('code', 'strake key unlock'), '.'),
    reencrypt.map(r => h('p', `${r.volume} is being re-encrypted: ${bytes(r.done)} of ${bytes(r.total)}`)),
  )
}

/** @param {Api.Settings} config */
function settings(config) {
  const body = h('div'),
    only = h('input', { type: 'checkbox', id: 'changed', checked: true, onchange: () => show() })
  const find = h('input', {
    type: 'search',
    placeholder: 'Find a key',
    'aria-label': 'Find a key',
    oninput: () => show(),
  })
  /** @param {Api.Setting} s */
  const how = s =>
    fixed(s, config.file)
      ? h('small', fixed(s, config.file))
      : [
          button('Change…', s.key, () => change(titles[tableOf(s.key)], tableOf(s.key), config)),
          s.origin === 'shared' && button('Reset…', s.key, () => reset(s.key, [s], config)),
        ]
  const show = () => {
    const words = find.value.toLowerCase()
    const list = config.settings.filter(s =>
      words ? (s.key + ' ' + s.doc).toLowerCase().includes(words) : !only.checked || !s.default,
    )
    body.replaceChildren(
      list.length
        ? h(
            'ul.topics.keys',
            list.map(s =>
              h(
                'li',
                h(
                  'div',
                  h('code', s.key),
                  ' ',
                  h(s.default ? 'span' : 'b', s.value === '' ? '–' : s.value),
                  h('div', h('small', s.doc)),
                ),
                h('span', how(s)),
              ),
            ),
          )
        : h('p', words ? 'No key matches.' : 'All keys have their default values.'),
    )
  }
  show()
  return section(
    '',
    h('div.row.head', h('h2', 'All keys'), find),
    h('div.field.check', only, h('label', { for: 'changed' }, 'Only what differs from the defaults')),
    body,
  )
}
