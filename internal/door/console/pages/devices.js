// Devices: the computers and phones that have access, and how another one gets it.
import { h, section, time, when, count, seconds, sh, put, command, copy } from './dom.js'
import { me, get, post, mayAdmin } from './api.js'
import { ask, attempt, toast } from './ask.js'
import { button, every } from './page.js'
import { member } from './rights.js'
import { kinds, keepField, sayEnded } from './grants.js'

/** @param {HTMLElement} main @param {Place} at @param {AbortSignal} signal */
export default async function open(main, at, signal) {
  const list = h('div')
  const pairs = mayAdmin() || member() // a token that is no administrator's has no devices
  const refresh = async () => {
    const [devices, clients] = await Promise.all([
      pairs ? get('paired').then(r => r.devices) : [],
      member() ? [] : get('devices').then(r => r.clients),
    ])
    const rows = merged(devices, clients).map(m => row(m, refresh))
    put(
      list,
      rows.length
        ? h('ul.devices.people', rows)
        : h('p', pairs ? 'No device has access yet.' : 'No device is connected.'),
    )
  }
  /** @param {Action} fn */
  const act = fn => () =>
    attempt(async () => {
      await fn()
      if (!signal.aborted) await refresh()
    })
  /** @param {string} title @param {string} text @param {string} label @param {Action} fn */
  const way = (title, text, label, fn) =>
    h('section.way', h('strong', title), h('p', text), h('button.primary', { onclick: act(fn) }, label))
  await refresh()
  if (signal.aborted) return
  main.append(section('Devices that have access', list))
  every(5, signal, refresh)
  if (!pairs) return
  main.append(
    h(
      'div.cards',
      way(
        'A computer with Strake',
        'One command mounts the files, now and at each login. For Linux and macOS.',
        'Connect a computer…',
        () => connectComputer(),
      ),
      way(
        'Windows or a Mac',
        'A network drive by Samba, with Previous Versions and Time Machine. Nothing to install there.',
        'Show the steps…',
        showSamba,
      ),
      way(
        'A phone, Finder or Explorer',
        'These connect by WebDAV, each with a password of its own. Windows copies no files over 50 MB that way.',
        'Make an app password…',
        () => connectPhone(),
      ),
    ),
  )
  if (at.rest[0] === 'add') act(() => connectComputer())()
  if (at.rest[0] === 'samba') act(showSamba)()
}

/** @typedef {{ name: string, device?: Api.PairedDevice, mounts: Api.Client[] }} Machine */

// merged has each paired device with its mounts, and then each other machine that has mounted something.
/** @param {Api.PairedDevice[]} devices @param {Api.Client[]} clients */
function merged(devices, clients) {
  /** @type {Machine[]} */
  const all = devices.map(device => ({ name: device.name, device, mounts: [] }))
  for (const c of clients) {
    const name = c.host || c.address?.replace(/^([\d.]+|\[.*\]):\d+$/, '$1') || 'The server itself'
    const known = all.find(m => (m.device ? m.device.id === c.device : m.name === name))
    if (known) known.mounts.push(c)
    else all.push({ name, mounts: [c] })
  }
  return all
}

/** @param {Machine} machine @param {Action} refresh */
function row({ name, device: d, mounts }, refresh) {
  const session = mounts.find(c => c.id)
  return h(
    'li',
    h(
      'div',
      h('b', { title: d?.id }, name),
      (d?.mounted || mounts.some(c => !c.silent_seconds)) && h('span.tag', 'mounted now'),
      d?.disabled && h('span.warn', ' disabled'),
      d &&
        h(
          'small',
          kinds[d.kind] || d.kind,
          d.files_only && ' for files',
          mayAdmin() && ` of ${d.user}`,
          ', added ',
          time(d.created),
        ),
      mounts.map(c =>
        h(
          'small',
          c.volume ? 'Volume ' : 'Export ',
          c.volume || c.path,
          c.read_only && ' read-only',
          c.dir && [' at ', h('code', c.dir)],
          !['remote', 'fuse'].includes(c.door) && ' by ' + c.door.toUpperCase(),
          c.host && c.address && ', from ' + c.address,
          c.since && [', since ', time(c.since)],
          !!c.open && ', ' + count(c.open, 'open file'),
          !!c.silent_seconds && h('span.warn', ', no response for ' + seconds(c.silent_seconds)),
        ),
      ),
    ),
    mayAdmin() && session && button('End the session…', () => end(session), refresh),
    mayAdmin() &&
      d &&
      button(
        d.disabled ? 'Enable' : 'Disable',
        () => post('admin/access-keys/set', { id: d.id, disabled: !d.disabled }),
        refresh,
      ),
    d && button([{ 'aria-label': `Revoke ${name}` }, 'Revoke…'], () => revoke(d), refresh),
  )
}

// whoField asks an administrator for whom a device is; there is no field if that is known.
/** @param {string} [user] @returns {Promise<Field[]>} */
async function whoField(user) {
  if (user || !mayAdmin()) return []
  const [all, { people = [] }] = await Promise.all([get('admin/users'), get('admin/setup')])
  const users = all.users.filter(u => !u.disabled),
    names = users.map(u => u.name)
  const value = people.includes(me.user) ? me.user : (people[0] ?? (names.includes(me.user) ? me.user : 'admin'))
  /** @param {Values} v */
  const hint = v =>
    users.find(u => u.name === v.user)?.policies.includes('admin')
      ? `This is an administrator: the device, and any malware on it, can change all files.${people.length ? '' : ' Add a person under People first.'}`
      : 'The device sees what this person may see.'
  return [{ name: 'user', label: 'For', choices: [...new Set([...people, ...names])], value, hint }]
}

// connectComputer shows a pairing code for a user, and resolves when its dialog is closed.
/** @param {string} [user] */
export async function connectComputer(user) {
  const fields = await whoField(user)
  /** @param {{ user?: string } | Values} v */
  const make = async v => {
    const who = v.user || user
    const before = await get('paired')
    return { before: new Set(before.devices.map(d => d.id)), code: await post('pairing/codes', { user: who }) }
  }
  const made = !fields.length
    ? await make({})
    : await ask({
        title: 'Connect a computer',
        label: 'Show the code',
        fields,
        command: v => `strake pair ${sh(v.user)}`,
        go: make,
      })
  if (made) await showCode(made.code, made.before)
}

/** @param {Api.PairingCode} p @param {Set<string>} before */
function showCode(p, before) {
  const state = h(
    'p.note',
    { role: 'status' },
    `The code works once, until ${when(p.expires)}. Waiting for the computer…`,
  )
  return show(
    `Connect a computer as ${p.user}`,
    [
      p.warning && h('p.warn', p.warning),
      h('p', 'Install Strake on the computer, and run this in a terminal:'),
      h(
        'div.pairing',
        h(
          'code',
          p.command.split(' ').map(word => [h('span', word), ' ']),
        ),
        copyButton(p.command, 'the command'),
      ),
      p.command.endsWith(p.code) &&
        h('p', 'If it does not find the server, add ', h('code', p.address), ' after the code.'),
      state,
    ],
    (signal, close) =>
      every(2, signal, async () => {
        const joined = (await get('paired')).devices.find(
          d => !before.has(d.id) && d.user === p.user && d.kind === 'computer',
        )
        if (joined) {
          close()
          toast(`${joined.name} is connected.`)
        } else if (Date.now() > Date.parse(p.expires)) {
          state.textContent = 'This code has expired. Close this, and make a new one.'
        }
      }),
  )
}

// hostForOthers is the server's address for another computer, which cannot use that of a browser on the server itself.
async function hostForOthers() {
  const hosts = [location.hostname],
    outward = (/** @type {string} */ host) => !/^(localhost|127\.[\d.]+|\[::1\])$/.test(host)
  if (!outward(hosts[0]) && mayAdmin())
    hosts.push(...(await get('admin/network')).console.map(url => new URL(url).hostname))
  return hosts.find(outward) ?? 'SERVER-ADDRESS'
}

// showSamba says how to get a network drive. Only root on the server can change its Samba, so there is no button for that.
async function showSamba() {
  const host = await hostForOthers()
  return show('A network drive for Windows or a Mac', [
    h(
      'ol.device-steps',
      mayAdmin()
        ? h(
            'li',
            'Once, on a Linux server, install the packages samba and samba-vfs-modules, and run: ',
            command('sudo strake samba enable'),
            ' To back up Macs, too, add ',
            h('code', '--time-machine 1TiB'),
            ' with the space for each person.',
          )
        : h('li', 'Ask your administrator whether Samba is turned on.'),
      h(
        'li',
        'If you set your password before Samba was turned on, sign in here with it once more. With a second factor, make an app password named SMB.',
      ),
      h(
        'li',
        'In Explorer, right-click This PC, choose Map network drive, and enter: ',
        command(`\\\\${host}\\strake`),
      ),
      h('li', 'In Finder, choose Go, Connect to Server, and enter: ', command(`smb://${host}/strake`)),
      h('li', 'Sign in with your name and password.'),
    ),
  ])
}

/** @param {string} [user] */
const userFlag = user => (user ? ` --user ${sh(user)}` : '')

// connectPhone makes an app password for a user, and resolves when its dialog is closed.
/** @param {string} [user] */
export async function connectPhone(user) {
  const made = await ask({
    title: 'Make an app password',
    label: 'Make it',
    fields: [
      ...(await whoField(user)),
      {
        name: 'name',
        label: 'Name of the device',
        required: true,
        placeholder: 'Phone',
        hint: 'By this name you can revoke it later.',
      },
    ],
    command: v => `strake app-password ${sh(v.name || 'NAME')}` + userFlag(v.user || user),
    go: v => post('paired/app-password', { user: v.user || user, name: v.name }),
  })
  if (made) await showPassword(made)
}

// systems are the steps on each: its name, how to trust the authority, and how to connect.
/** @type {[name: string, agent: RegExp, trust: Part, connect: string[]][]} */
const systems = [
  [
    'iPhone, iPad',
    /iPhone|iPad/,
    'Download the certificate in Safari. In Settings, install the profile, then turn it on under General, About, Certificate Trust Settings.',
    ['Install an app that speaks WebDAV.', 'Add a WebDAV server there, with the address, user and password.'],
  ],
  [
    'Android',
    /Android/,
    'Download the certificate. In Settings, search for "CA certificate", and install it. Some apps ask you to accept the server instead.',
    ['Install an app that speaks WebDAV.', 'Add a WebDAV server there, with the address, user and password.'],
  ],
  [
    'Finder',
    /Macintosh/,
    'Download the certificate and open it. In Keychain Access, set it to Always Trust.',
    ['In Finder, choose Go, Connect to Server, and enter the address.', 'Enter the user and the password.'],
  ],
  [
    'Explorer',
    /Windows/,
    ['Download the certificate. In its folder, run as administrator: ', command('certutil -addstore Root ca.pem')],
    [
      'In Explorer, right-click This PC, and choose Map network drive.',
      'Enter the address as the folder, then the user and the password.',
    ],
  ],
]

/** @param {Api.AppPassword} p */
function showPassword(p) {
  const steps = h('div')
  const choose = h(
    'select',
    { id: 'system', onchange: showSteps },
    systems.map(([name, agent], i) => h('option', { value: i, selected: agent.test(navigator.userAgent) }, name)),
  )
  function showSteps() {
    const [, , trust, connect] = systems[choose.selectedIndex]
    steps.replaceChildren(
      h(
        'ol.device-steps',
        p.authority && h('li', trust),
        connect.map(text => h('li', text)),
      ),
    )
  }
  showSteps()
  /** @param {string} name @param {string} text */
  const value = (name, text) =>
    h('div.secret', h('small', name), h('code', text), copyButton(text, 'the ' + name.toLowerCase()))
  return show(`App password for ${p.device.name}`, [
    p.warning && h('p.warn', p.warning),
    h('p', 'The password is not shown again. The QR code holds all three values.'),
    h(
      'div.beside-qr',
      h('div', value('Address', p.address), value('User', p.device.user), value('Password', p.password)),
      qr(p.qr, 'QR code of the address, user and password'),
    ),
    h('div.field', h('label', { for: 'system' }, 'Steps for'), choose),
    steps,
    p.authority &&
      h(
        'div.beside-qr',
        h(
          'div',
          h('a.button', { href: '/v1/ca.pem', download: 'ca.pem' }, 'Download the certificate'),
          h(
            'p',
            'Or scan this on the device, which warns of an unknown certificate once. Before you trust it, compare its SHA-256 fingerprint:',
          ),
          h('code', p.fingerprint),
        ),
        qr(p.authority_qr ?? [], "QR code of the certificate's address"),
      ),
  ])
}

// qr draws rows of 0 and 1 with the margin that scanners expect.
/** @param {string[]} rows @param {string} label */
function qr(rows, label) {
  const side = rows.length + 8
  const d = rows
    .flatMap((row, y) =>
      [...row.matchAll(/1+/g)].map(m => `M${m.index + 4} ${y + 4}h${m[0].length}v1h-${m[0].length}z`),
    )
    .join('')
  return h(
    'svg.qr',
    { viewBox: `0 0 ${side} ${side}`, role: 'img', 'aria-label': label, 'shape-rendering': 'crispEdges' },
    h('rect', { width: side, height: side, fill: '#fff' }),
    h('path', { d, fill: '#000' }),
  )
}

/** @param {string} text @param {string} what */
const copyButton = (text, what) =>
  h('button', { type: 'button', 'aria-label': 'Copy ' + what, onclick: e => copy(text, e.currentTarget) }, 'copy')

// show opens a dialog, and resolves when it is closed. follow gets a signal of that, and a way to close it.
/** @param {string} title @param {Part} children @param {(signal: AbortSignal, close: () => void) => void} [follow] */
function show(title, children, follow) {
  return new Promise(done => {
    const ending = new AbortController()
    const close = () => {
      ending.abort()
      dialog.close()
      dialog.remove()
      done(undefined)
    }
    const dialog = h(
      'dialog.device',
      { 'aria-label': title, onclose: close },
      h('h2', title),
      children,
      h('div.row.end', h('button.primary', { onclick: close }, 'Done')),
    )
    window.addEventListener('hashchange', close, { signal: ending.signal })
    document.body.append(dialog)
    dialog.showModal()
    follow?.(ending.signal, () => dialog.isConnected && close())
  })
}

/** @param {Api.PairedDevice} d */
function revoke(d) {
  return ask({
    title: `Revoke ${d.name}`,
    label: 'Revoke',
    danger: true,
    text: 'It loses its access at once, and what it has not saved yet. The files on the server stay.',
    fields: keepField(d.made),
    command: v => `strake client remove ${sh(d.id)}${v.keep ? ' --keep' : ''}`,
    go: v => post('paired/revoke', { name: d.id, keep: !!v.keep }).then(sayEnded),
  })
}

/** @param {Api.Client} c */
const end = c =>
  ask({
    title: `End the session of ${c.host}`,
    label: 'End it',
    danger: true,
    text: 'For a machine that does not come back. Its locks are free then, and what it had not stored is lost.',
    command: () => `strake lock release ${sh(c.host ?? '')}`,
    go: async () => {
      await post('admin/locks/free', { name: c.host })
      return true
    },
  })
