// The network: whether other machines reach the server, and the switch that opens it with HTTPS.
import { h, command } from './dom.js'
import { get, post } from './api.js'
import { ask } from './ask.js'
import { act } from './page.js'

/** @param {string} host */
export const loopback = host => /^(localhost|127\.\d+\.\d+\.\d+|\[?::1\]?)$/.test(host)
/** @param {string} text */
export const sentence = text => text[0].toUpperCase() + text.slice(1) + (/[.!?]$/.test(text) ? '' : '.')

// moving makes a change after which the console is at another address, and goes there, still signed in. change
// answers that URL. Afterwards nothing can be asked at the old one, so the link that signs in is made first.
/** @param {() => Promise<URL>} change */
export async function moving(change) {
  const secret = new URL((await post('admin/console/link')).url).hash
  const to = await change()
  if (to.origin === location.origin) return true
  location.assign(`${to.origin}/${secret}&then=${encodeURIComponent(location.hash.slice(1))}`)
  return new Promise(() => {}) // the dialog stays until the page goes
}

// networkPanel says how things are, and offers the change. again is called after one that leaves the page in place.
/** @param {Action} again */
export async function networkPanel(again) {
  const n = await get('admin/network')
  const remote = !loopback(location.hostname)
  return {
    open: n.open,
    panel: h(
      'div.stack',
      h(
        'p',
        n.open
          ? [h('b.good', 'Open to your network, with HTTPS. '), 'Other devices find the console at:']
          : 'Open the server, and the laptops and phones in your network can reach it and find it by themselves. Everything is encrypted on the way, and everybody has to sign in.',
      ),
      n.open &&
        h(
          'ul.plain',
          n.console.slice(0, 4).map(url => h('li', h('code', url + '/'))),
        ),
      n.notes.map(text => h('p', sentence(text))),
      n.obstacles.map(text => h(n.open ? 'p' : 'p.warn', sentence(text))),
      n.open && n.fingerprint && h('details', h('summary', 'Browsers warn about the certificate'), trust(n)),
      !n.obstacles.length &&
        (!n.open
          ? h('div.row', h('button.primary', { onclick: act(() => openUp(n), again) }, 'Open to the network…'))
          : remote
            ? h(
                'p',
                h('small', 'Closing it would lock this browser out. On the server: '),
                command('strake network close'),
              )
            : h('div.row', h('button', { onclick: act(closeUp, again) }, 'Close to the network…'))),
    ),
  }
}

/** @param {Api.Network} n */
function trust(n) {
  /** @param {string} what @param {string | undefined} sum */
  const print = (what, sum) => sum && h('div.print', h('small', `SHA-256 fingerprint of ${what}`), h('code', sum))
  return h(
    'div.stack',
    h(
      'p',
      'The server signs its own certificate, so a browser says that the connection is not private. Choose Advanced, then proceed. To be sure that it is your server, compare the fingerprint with the one in the details of the warning.',
    ),
    print('the certificate', n.certificate),
    print('the authority that signed it', n.fingerprint),
    h(
      'p',
      'To end the warnings on a device, ',
      h('a', { href: '/v1/ca.pem', download: 'strake-ca.crt' }, 'download the authority'),
      ' and add it to the trusted certificates there.',
    ),
  )
}

/** @param {Api.Network} before */
async function openUp(before) {
  const n = await post('admin/network', { prepare: true })
  const was = new URL(before.console[0]),
    proxied = was.protocol === 'http:' && location.protocol === 'https:'
  return ask({
    title: 'Open to the network',
    label: 'Open it',
    text: h(
      'div.stack',
      h(
        'p',
        'The console, WebDAV and S3 will answer every machine that can reach this one. Do not forward their ports from the internet.',
      ),
      proxied &&
        h('p.warn', 'You reach the console through a proxy. It must use https:// towards the server afterwards.'),
      location.protocol === 'http:' &&
        h(
          'p',
          h('b', 'This page moves to https://' + (n.fingerprint ? ', and your browser will warn you once. ' : '. ')),
          'You stay signed in.',
        ),
      n.fingerprint && trust(n),
    ),
    command: () => 'strake network open',
    go: () =>
      moving(async () => {
        const now = new URL((await post('admin/network', { open: true })).console[0]),
          to = new URL(location.href)
        to.protocol = 'https:'
        if (now.port !== was.port) to.port = now.port // else this may be the port of a tunnel
        return to
      }),
  })
}

const closeUp = () =>
  ask({
    title: 'Close to the network',
    label: 'Close it',
    danger: true,
    text: 'Only this machine will reach the console, WebDAV and S3. Other devices lose their files until you open it again.',
    command: () => 'strake network close',
    go: () => post('admin/network', { open: false }),
  })
