// What a failure would cost, and what protection the store lacks, in the server's words: status and drills print the same.
import { h, bytes } from './dom.js'
import { post, mayAdmin } from './api.js'
import { ask } from './ask.js'
import { act } from './page.js'
import { away } from './planks.js'
import { withCommands } from './remedies.js'
import { snapshotsForm, alertsForm } from './protect.js'

/** @type {Record<string, string>} */
const tone = { safe: '.good', pending: '' }

/** @param {string} text */
export const capitalized = text => text.replace(/^./, c => c.toUpperCase())

// headline is the first line of 'strake status', or the notice that is most urgent, and the state of the copies.
/** @param {Api.Status} s @param {Api.Notice[]} open @param {string} [repair] the progress of a rebuild */
export function headline(s, open, repair) {
  const r = s.redundancy,
    gone = s.drives.filter(away).map(d => d.name),
    summary = s.summary ?? `the state is '${s.health}'`,
    urgent = s.health === 'attention' && open.find(n => n.level === 'critical'),
    well = summary.startsWith('all is well'),
    colour = urgent || s.health === 'lost' ? '.bad' : well ? '.ok' : '.warn',
    fewer = r.fewer_copies.bytes + r.one_failure_from_loss.bytes
  const facts = [
    colour !== '.bad' && r.state !== 'counting' && !r.unverified && 'Your data is complete.',
    r.lost.bytes && `${bytes(r.lost.bytes)} of ${bytes(r.stored.bytes)} cannot be read now.`,
    gone.length &&
      `${gone.join(', ')} ${gone.length > 1 ? 'are' : 'is'} unreachable. The answers below count only the other drives.`,
    r.unverified && `${bytes(r.unverified.bytes)} are only on drives that do not count yet.`,
    fewer && `${bytes(fewer)} have fewer copies than they should.`,
    repair && `The missing copies are being rebuilt: ${repair}.`,
    r.being_written.bytes && `${bytes(r.being_written.bytes)} of new data are still to be copied.`,
    r.pending_paths && 'Some files are still getting the copies of their policy.',
  ]
  return [
    h('h1', h('span' + colour, urgent ? urgent.text : capitalized(summary) + '.')),
    h('p', facts.filter(Boolean).join(' ')),
  ]
}

/** @param {Api.Status} s */
export const verdictCards = s =>
  (s.survival?.scenarios ?? s.survival?.verdicts ?? []).map(v =>
    h(
      'section.verdict',
      { 'data-failure': v.failure },
      h('h2', 'If ' + v.if),
      h('strong' + (tone[v.outcome] ?? '.warn'), v.answer),
      v.why && h('small', withCommands(v.why)),
    ),
  )

/** @type {Record<string, () => Question<Api.SetupDone>>} */
const forms = { snapshots: snapshotsForm, alerts: alertsForm }

// reminders lists what the store lacks. An administrator sets it up there, or declines it.
/** @param {Api.Status} s */
export function reminders(s) {
  /** @param {Api.Reminder} reminder */
  const item = ({ kind, text }) =>
    !mayAdmin() || !forms[kind]
      ? h('li', h('span', withCommands(text)))
      : h(
          'li',
          { 'data-reminder': kind },
          h(
            'span',
            text.replace(/ Run '.*/, ''),
            ' ',
            h('button.inline', { onclick: act(() => ask(forms[kind]())) }, `Set up ${kind}…`),
            ' ',
            h('button.quiet', { onclick: act(() => post('admin/setup', { decline: kind })) }, 'Do not remind me'),
          ),
        )
  return (
    !!s.reminders?.length && h('section.needs', h('h2', 'Not protected yet'), h('ul.events', s.reminders.map(item)))
  )
}
