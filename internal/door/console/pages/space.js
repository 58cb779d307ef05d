// How full the open folder is: its quota, or else its volume.
import { h, put, bytes, part } from './dom.js'
import { request } from './api.js'

const unbounded = 0.9 * 2 ** 50 // a bucket without a quota reports 1 PiB, less what it holds

// showSpace fills box with the use of the quota that governs a folder. The list does not depend on it, so a failure only
// leaves the box empty.
/** @param {HTMLElement} box @param {Here} here @param {AbortSignal} signal */
export async function showSpace(box, { volume, names }, signal) {
  /** @type {Api.Space | null} */
  const s = await request('GET', `/v1/space/${names.join('/')}?` + new URLSearchParams({ volume }))
    .then(r => r.json())
    .catch(() => null)
  if (signal.aborted) return
  if (s && s.avail > unbounded) return put(box, h('small', `${bytes(s.used)} used in all folders`))
  put(
    box,
    !!s?.total && [
      h('div.bar', h('i', { 'width%': (100 * s.used) / s.total })),
      h(s.avail > s.total / 10 ? 'small' : 'small.warn', `${part(s.used, s.total)} used, ${bytes(s.avail)} free`),
    ],
  )
}
