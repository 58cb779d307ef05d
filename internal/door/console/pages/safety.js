// Is my data safe? The first line answers, the second says why, then comes what the next mishap
// would cost.
import { h, put, bytes, seconds, when, time, command, section, sh } from './dom.js'
import { bucketsCard } from './buckets.js'
import { get, mayAdmin } from './api.js'
import { every } from './page.js'
import { planks, away } from './planks.js'
import { replaceable, replaceDrive } from './drives.js'
import { lastDrill } from './drill.js'
import { kitCard } from './kit.js'
import { quarantineCard, surplusCard } from './copies.js'
import { capitalized, headline, verdictCards, reminders } from './verdicts.js'
import { remedy, withCommands } from './remedies.js'

/** @param {HTMLElement} main @param {Place} _ @param {AbortSignal} signal */
export default async function open(main, _, signal) {
  const head = h('div'),
    urgent = h('div'),
    cards = h('div.cards'),
    needs = h('div'),
    gone = h('div'),
    lies = h('div'),
    buckets = h('div'),
    drill = h('div'),
    events = h('div')
  main.append(head, urgent, cards, needs, gone, lies, buckets, drill, events)
  let listed = 0
  const look = async () => {
    const none = { notices: [] }
    const [s, jobs, notices, open, { chance }] = await Promise.all([
      get('status'),
      get('admin/jobs'),
      get('admin/notices', { limit: 12 }).catch(() => none),
      get('admin/notices', { open: true }).catch(() => none),
      get('admin/durability', { brief: true }).catch(e => ({ chance: { odds: 'not known', why: e.message } })),
    ])
    const repair = jobs.jobs.find(j => j.state === 'running' && repairs.includes(j.kind))
    put(head, headline(s, open.notices, repair && progress(repair)))
    put(cards, verdictCards(s), chance && card('Chance of loss within a year', chance.odds, withCommands(chance.why)))
    put(urgent, problems(s))
    put(needs, risks(s), surplusCard(s), quarantineCard(s), reminders(s), kitCard(s))
    put(
      lies,
      whereItLies(
        s,
        Object.fromEntries(open.notices.filter(n => n.kind === 'drive_away').map(n => [n.subject, n.time])),
      ),
    )
    put(buckets, bucketsCard(s))
    put(drill, lastDrill(s.drill))
    put(events, news(notices.notices))
    const lost = s.redundancy.lost.bytes
    if (lost !== listed) {
      // finding the files reads much metadata, so it is done once for each change
      listed = lost
      if (!lost) put(gone, null)
      else
        get('admin/lost', { limit: 100 }).then(
          list => listed === lost && put(gone, section('Files that cannot be read', lostFiles(list))),
          e => put(gone, section('Files that cannot be read', h('p', e.message), remedy('strake fsck --online'))),
        )
    }
  }
  await look()
  every(3, signal, look)
}

const repairs = ['rescue', 'repair', 'replace', 'evacuate']

/** @param {Api.LostFiles} lostFiles */
function lostFiles({ files, more }) {
  return [
    h(
      'ul.events',
      files.map(f =>
        h(
          'li',
          h(
            'span',
            h('code', f.path),
            h('small', ` in volume ${f.volume}${f.trashed ? ', in the trash' : ''}: ${bytes(f.bytes)}`),
          ),
        ),
      ),
    ),
    more && h('p', 'There are more. ', remedy('strake fsck --online')),
  ]
}

/** @param {Api.Job} j */
export function progress(j) {
  const total = j.total_bytes || j.total,
    done = j.total_bytes ? j.done_bytes : j.done
  if (!total) return j.done_bytes ? bytes(j.done_bytes) + ' done' : 'it has begun'
  const left = j.rate > 0 && j.total_bytes ? ', about ' + seconds((total - done) / j.rate) + ' are left' : ''
  return Math.floor((100 * done) / total) + ' % done' + left
}

/** @param {string} title @param {string} strong @param {Part} small */
function card(title, strong, small) {
  return h('section', h('h2', title), h('strong', strong), h('small', small))
}

/** @param {Api.Status} s */
function problems(s) {
  /** @param {string} line */
  function problem(line) {
    const advice = s.advice?.[line],
      text = advice && line.endsWith(advice) ? line.slice(0, -advice.length) : line
    return h('li', h('span', withCommands(capitalized(text)), advice && h('p', withCommands(advice))))
  }
  return (
    s.problems.length > 0 && h('section.needs', h('h2', 'Needs attention'), h('ul.events', s.problems.map(problem)))
  )
}

// risks lists the weaknesses that nothing else on the page names. The cards say what depends on the bucket, and on the
// drives that an outage has left.
/** @param {Api.Status} s */
function risks(s) {
  const lines = (s.drives.some(away) ? [] : (s.survival?.weaknesses ?? []))
    .filter(w => !w.bucket && !s.problems.some(p => p.toLowerCase().includes(w.text.toLowerCase())))
    .map(w => h('li', h('span', withCommands(capitalized(w.text) + '. ' + w.todo))))
  return lines.length > 0 && section('What one failure would lose', h('ul.events', lines))
}

/** @param {Api.Status} s @param {Record<string, string>} since */
function whereItLies(s, since) {
  const dead = s.drives.find(d => away(d) && replaceable(d))
  return section(
    'Where it is stored',
    planks(s.drives, {
      since,
      open: d => {
        location.hash = '#storage/drives/' + encodeURIComponent(d.name)
      },
    }),
    dead &&
      mayAdmin() &&
      h(
        'div.row',
        h('button', { onclick: () => replaceDrive(dead) }, `Replace ${dead.name}…`),
        command(`strake drive replace ${sh(dead.name)} /mnt/NEW`),
      ),
  )
}

/** @param {Api.Notice[] | undefined} notices */
export function news(notices) {
  if (!notices?.length) return null
  return section(
    'Recent events',
    h(
      'ul.events',
      notices.map(n =>
        h(
          'li',
          time(n.time),
          h(
            'span' + (n.level === 'info' ? '' : n.ended ? '' : n.level === 'critical' ? '.bad' : '.warn'),
            n.text,
            n.ended && h('small', ' Resolved at ' + when(n.ended) + '.'),
          ),
        ),
      ),
    ),
  )
}
