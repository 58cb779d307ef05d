// What a failure would cost, and what protection the store lacks, in the server's words: status and drills print the same.
import { h } from './dom.js'
import { post, mayAdmin } from './api.js'
import { ask, attempt } from './ask.js'
import { redraw } from './app.js'
import { withCommands } from './remedies.js'
import { snapshotsForm, alertsForm } from './protect.js'

/** @type {Record<string, string>} */
const tone = { safe: '.good', pending: '' }

/** @param {Api.Status} s */
export const verdictCards = s =>
  (s.survival?.verdicts ?? []).map(v =>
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
  /** @param {Action} fn */
  const act = fn => () =>
    attempt(async () => {
      if (await fn()) redraw()
    })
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
