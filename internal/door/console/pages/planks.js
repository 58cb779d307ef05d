// Drives as planks: one line each, by tier, so that a gap is seen at once.
import { h, bytes, part, seconds, when } from './dom.js'

/** @typedef {{ marks?: Record<string, number>, open?(d: Api.Drive): void, since?: Record<string, string> }} Options */

const tiers = ['hot', 'warm', 'cold']
/** @param {Api.Drive} d */
export const away = d => d.state === 'offline' || d.state === 'suspect'

// planks draws drives. marks, where given, has the bytes of a file by drive: the others fade.
/** @param {Api.Drive[]} drives @param {Options} options */
export function planks(drives, { marks, open, since } = {}) {
  return tiers
    .filter(t => drives.some(d => d.tier === t))
    .map(t => [h('div.tier', t), drives.filter(d => d.tier === t).map(d => plank(d, marks, open, since))])
}

/**
 * @param {Api.Drive} d
 * @param {Options['marks']} marks
 * @param {Options['open']} open
 * @param {Options['since']} since
 */
function plank(d, marks, open, since) {
  const lost = away(d),
    total = d.total || d.used + d.avail
  const unbounded = d.kind === 'bucket' && !d.quota
  const emptied = d.state === 'draining' && !d.bytes // what fills its disk is not Strake's
  const share = marks
    ? (marks[d.name] || 0) / Math.max(...Object.values(marks), 1)
    : total && !emptied
      ? d.used / total
      : 0
  let text =
    !lost && !total && !unbounded
      ? 'does not answer'
      : lost
        ? 'unreachable' + (since?.[d.name] ? ' since ' + when(since[d.name]) : '')
        : unbounded
          ? bytes(d.bytes)
          : part(d.used, total)
  if (marks) text = marks[d.name] ? bytes(marks[d.name]) : ''
  else if (emptied) text = 'holds no files'
  else if (!lost && d.state !== 'online') text += ' · ' + d.state
  // Only trouble has a colour of its own. Being full is none: a tier that caches is meant to be.
  const ailing = ['failing', 'degraded'].find(c => d.disks?.some(k => k.condition === c))
  if (ailing && !lost && !marks) text += ' · ' + ailing
  const took = d.latency_ns?.read ?? d.latency_ns?.stat
  const classes =
    '.plank' + (lost ? '.lost' : ailing ? '.' + ailing : '') + (marks && !marks[d.name] ? '.unmarked' : '')
  return h(
    (open ? 'button' : 'div') + classes,
    open && { onclick: () => open(d), type: 'button' },
    h('span', { title: d.where }, d.name),
    unbounded && !marks && !lost
      ? h('span.bar.boundless', 'no size limit')
      : h('span.bar', h('i', { 'width%': Math.max(0, Math.min(100, share * 100)) })),
    h('span.r', text, !lost && !marks && took && h('span.more', ' · ' + seconds(took / 1e9))),
  )
}
