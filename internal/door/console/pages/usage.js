// How much a folder holds, and what deduplication and compression save in it.
import { h, bytes, count } from './dom.js'
import { request } from './api.js'
import { member } from './rights.js'

// du is 'strake du'. The server walks the whole folder, and stops when signal does.
/** @param {{ volume: string, path: string }} at @param {AbortSignal} signal @returns {Promise<Api.Du>} */
export async function du(at, signal, savings = false) {
  const query = new URLSearchParams({ ...at, ...(savings && { savings: 'true' }) })
  return (await request('GET', '/v1/admin/du?' + query, { signal })).json()
}

// usage returns an element that fills itself in: first with the size, then with the savings, which take longer.
/** @param {{ volume: string, path: string }} at @param {AbortSignal} signal */
export function usage(at, signal) {
  const last = h('div', 'Counting…'),
    all = h('div', { 'aria-live': 'polite' }, last)
  const fill = async () => {
    const d = await du(at, signal)
    const folders = d.dirs > 1 ? ' and ' + count(d.dirs - 1, 'folder') : ''
    last.before(h('div', `${bytes(d.apparent)} in ${count(d.files, 'file')}${folders}`))
    last.textContent = 'Counting the savings…'
    last.replaceChildren(member() || !d.apparent ? '' : h('small', saved(await du(at, signal, true))))
  }
  fill().catch(e => last.replaceChildren(h('span.warn', 'It cannot be counted: ' + e.message)))
  return all
}

/** @param {Api.Du} d */
function saved({ savings: s, apparent, bytes: used }) {
  if (!s) return ''
  /** @param {number} n */
  const amount = n => (s.estimated ? 'about ' : '') + bytes(n)
  /** @param {number} n */
  const share = n => `${amount(n)} (${Math.floor((100 * n) / used) || 'under 1'}\u00a0%)`
  return [
    `One copy takes ${amount(s.stored_bytes)}. `,
    s.deduplication_bytes > 0 && `Deduplication saves ${share(s.deduplication_bytes)}. `,
    s.compression_bytes > 0 && `Compression saves ${share(s.compression_bytes)}.`,
    !s.deduplication_bytes && !s.compression_bytes && 'Deduplication and compression save nothing here.',
    apparent - used > apparent / 100 && ` ${bytes(apparent - used)} are holes, which take no space.`,
  ]
}
