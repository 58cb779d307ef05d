// Signing in at an OpenID Connect provider.
import { h, command } from './dom.js'
import { request } from './api.js'

const base = '/console/oidc/'
/** @param {string} method @param {string} name @param {object} [body] */
const call = async (method, name, body) =>
  (await request(method, base + name, { body: body && JSON.stringify(body) })).json()

// providerButton is the part of the sign-in page that stays empty without a provider. say gets its errors.
/** @param {Say} say */
export function providerButton(say) {
  const place = h('div')
  const go = async () => {
    try {
      const url = new URL((await call('POST', 'begin')).url)
      if (!/^https?:$/.test(url.protocol)) throw new Error('The provider names no web page to sign in at.')
      location.assign(url)
    } catch (e) {
      say(e.message)
    }
  }
  call('GET', 'provider').then(
    ({ name }) =>
      name &&
      place.append(
        h('div.field', h('button', { id: 'provider', type: 'button', onclick: go }, 'Sign in with ' + name)),
      ),
    () => {},
  )
  return place
}

// finishSignIn signs in if the provider has just sent the browser back. It answers why that failed, or ''.
export async function finishSignIn() {
  if (!location.hash.startsWith('#oidc?')) return ''
  const body = JSON.stringify(Object.fromEntries(new URLSearchParams(location.hash.slice(6))))
  history.replaceState(null, '', '/') // the code does not belong in the history
  try {
    const resp = await fetch(base + 'finish', { method: 'POST', body })
    return resp.ok ? '' : (await resp.json()).message
  } catch {
    return 'The server does not answer. Is it running?'
  }
}

// oidcHelp tells an administrator what the provider must know of this server.
export function oidcHelp() {
  return h(
    'div',
    h('small', 'Register this redirect URI at the provider, and one for each other address of the console:'),
    h('div', command(location.origin + base + 'callback')),
  )
}
