// Requests. The pages use what everybody uses: /v1/openapi.json describes it.
import { ask } from './ask.js'
import { withoutPolicy } from './refusal.js'

export const me = { user: '', role: '', csrf: '' }
export const mayAdmin = () => me.role === 'admin'
export const mayWrite = () => me.role === 'admin' || me.role === 'write'

// worded is a message of the server for the person who has signed in.
/** @param {string} message */
export const worded = message => (me.role === 'files' ? withoutPolicy(message) : message)

export class Refused extends Error {
  /** @param {number} status @param {Partial<Api.Error>} body */
  constructor(status, body) {
    super(worded(body.message || 'The server answered with ' + status))
    this.status = status
    this.kind = body.kind
    this.field = body.field
    this.report = body.report
  }
}

let onSignedOut = () => {}
/** @param {() => void} fn */
export function whenSignedOut(fn) {
  onSignedOut = fn
}

/**
 * @param {string} method
 * @param {string} url
 * @param {{ body?: string, headers?: Record<string, string>, signal?: AbortSignal }} options
 */
export async function request(method, url, { body, headers, signal } = {}) {
  let resp
  try {
    resp = await fetch(url, {
      method,
      body,
      signal,
      headers: { ...headers, 'Strake-Csrf': me.csrf },
      credentials: 'same-origin',
    })
  } catch (e) {
    if (e.name === 'AbortError') throw e
    throw new Refused(0, { message: 'The server does not answer. Is it running?' })
  }
  if (resp.ok) return resp
  const refused = new Refused(resp.status, reason(await resp.text().catch(() => '')))
  if (resp.status === 401 && !url.startsWith('/console/session') && (await fetch('/console/session')).status === 401)
    onSignedOut()
  throw refused
}

// reason is what an answer says of an error: JSON, or plain text where a proxy answers.
/** @param {string} text @returns {Partial<Api.Error>} */
export function reason(text) {
  try {
    return JSON.parse(text)
  } catch {
    return { message: text.startsWith('<') ? '' : text.trim() }
  }
}

/**
 * @template {Api.Route<'get'>} R
 * @param {R} path
 * @param {Api.Query<R>} [query]
 * @returns {Promise<Api.Answer<'get', R>>}
 */
export async function get(path, query) {
  const q = new URLSearchParams(
    Object.entries(query ?? {}).flatMap(([k, v]) => (v === undefined || v === '' ? [] : [[k, String(v)]])),
  )
  return (await request('GET', '/v1/' + path + '?' + q)).json()
}

// post makes a change. If the server says that it lowers protection, the person is asked first; title is for a
// question about something else.
/**
 * @template {Api.Route<'post'>} R
 * @param {R} path
 * @param {Api.Body<R>} [body]
 * @returns {Promise<Api.Answer<'post', R>>}
 */
export async function post(path, body, title = 'This lowers protection') {
  /** @param {Record<string, string>} [headers] */
  const send = async headers =>
    (
      await request('POST', '/v1/' + path, {
        body: JSON.stringify(body ?? {}),
        headers: { ...headers, 'Content-Type': 'application/json' },
      })
    ).json()
  try {
    return await send({ 'Strake-Confirm': 'ask' })
  } catch (e) {
    if (e.field !== 'Strake-Confirm') throw e
    if (!(await ask({ title, label: 'Do it anyway', danger: true, text: e.message.split('\n'), go: () => {} })))
      throw new Refused(0, { message: 'Nothing was changed.' })
    return send()
  }
}

// stream posts, and gives each line of the answer to fn. The last line may have an error.
/**
 * @template {Api.Route<'post'>} R
 * @param {R} path
 * @param {Api.Body<R>} body
 * @param {(line: Api.Line<R>) => unknown} [fn]
 * @returns {Promise<Api.Line<R>>}
 */
export async function stream(path, body, fn) {
  const resp = await request('POST', '/v1/' + path, {
    body: JSON.stringify(body),
    headers: { 'Content-Type': 'application/json' },
  })
  const reader = /** @type {ReadableStream} */ (resp.body).pipeThrough(new TextDecoderStream()).getReader()
  let rest = '',
    last = /** @type {Api.Line<R> & { error?: string }} */ ({})
  for (;;) {
    const { value, done } = await reader.read()
    const lines = (rest + (value || '')).split('\n')
    rest = lines.pop() ?? ''
    for (const line of lines)
      if (line) {
        last = JSON.parse(line)
        fn?.(last)
      }
    if (done) break
  }
  if (last.error) throw new Refused(200, { message: last.error })
  return last
}

/** @param {{ token?: string, user?: string, password?: string, code?: string }} credentials */
export async function signIn(credentials) {
  const resp = await request('POST', '/console/session', {
    body: JSON.stringify(credentials),
    headers: { 'Content-Type': 'application/json' },
  })
  Object.assign(me, await resp.json())
}

export async function resume() {
  const resp = await fetch('/console/session')
  if (!resp.ok) return false
  Object.assign(me, await resp.json())
  return true
}

export async function signOut() {
  await request('DELETE', '/console/session')
  Object.assign(me, { user: '', role: '', csrf: '' })
}
