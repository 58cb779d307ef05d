// The set-up guide. The address names the step, and the server remembers which are done, so it survives a
// reload, and the move to HTTPS.
import { h, bytes, section } from './dom.js'
import { get, post } from './api.js'
import { attempt, toast } from './ask.js'
import { form } from './form.js'
import { redraw } from './page.js'
import { diskForm, nasForm, bucketForm, copiesForm } from './places.js'
import { networkPanel, sentence } from './network.js'
import { personForm } from './people.js'
import { snapshotsForm, alertsForm, heartbeatForm } from './protect.js'
import { verdictCards, reminders } from './verdicts.js'

// What a step shows, and whether something has been done there: else one goes on by Skip.
/** @typedef {{ content: Part, done?: boolean }} Shown */
/** @typedef {(state: Api.Setup, next: Action) => Shown | Promise<Shown>} Show */

/** @type {{ name: string, tab: string, title: string, why?: string, show: Show }[]} */
const steps = [
  {
    name: 'disks',
    tab: 'Disks',
    title: 'Where should your files be stored?',
    why: 'With two disks, one may die and nothing is lost. With a NAS and a bucket, one small disk is enough.',
    show: disks,
  },
  {
    name: 'nas',
    tab: 'NAS',
    title: 'Do you have a NAS?',
    why: 'It holds what a small disk cannot, and outlives this machine. Skip this if you have none.',
    show: nas,
  },
  {
    name: 'bucket',
    tab: 'Bucket',
    title: 'Keep a copy outside the house?',
    why: 'A bucket at a storage provider survives fire and theft. The provider gets only encrypted data.',
    show: bucket,
  },
  {
    name: 'copies',
    tab: 'Copies',
    title: 'How many copies?',
    why: 'These are the choices with the drives that you have.',
    show: copies,
  },
  { name: 'network', tab: 'Network', title: 'Reach it from your other devices', show: network },
  {
    name: 'people',
    tab: 'People',
    title: 'Who will use it?',
    why: 'Begin with yourself. Each person gets a private folder, and all share a family folder.',
    show: people,
  },
  {
    name: 'alerts',
    tab: 'Alerts',
    title: 'Who is told when a disk dies?',
    why: 'A second copy helps only if somebody replaces the first.',
    show: alerts,
  },
  { name: 'kit', tab: 'Recovery kit', title: 'Save your recovery kit', show: kit },
]

/** @param {HTMLElement} main @param {Place} at @param {AbortSignal} signal */
export default async function open(main, at, signal) {
  const state = await get('admin/setup')
  const name =
    [...steps.map(s => s.name), 'done'].find(n => n === at.rest[0]) ||
    steps.find(s => !state.done.includes(s.name))?.name ||
    'done'
  const i = steps.findIndex(s => s.name === name),
    step = steps[i]
  /** @param {number} n */
  const to = n => '#setup/' + (steps[n]?.name || 'done')
  const next = () =>
    attempt(async () => {
      await post('admin/setup', { step: name, ...(i === steps.length - 1 && { finished: true }) })
      location.hash = to(i + 1)
    })
  const { content, done } = step ? await step.show(state, next) : await finish(state)
  if (signal.aborted) return
  history.replaceState(null, '', '#setup/' + name)
  scrollTo(0, 0)
  main.append(
    h(
      'div.guide',
      h(
        'ol.steps',
        { 'aria-label': 'Steps' },
        steps.map((s, n) =>
          h(
            state.done.includes(s.name) ? 'li.done' : 'li',
            h('a', { href: to(n), 'aria-current': s === step && 'step' }, h('i', n + 1), h('span', s.tab)),
          ),
        ),
      ),
      h('h1', step?.title || 'Your server is set up'),
      step?.why && h('p', step.why),
      content,
      step &&
        h(
          'div.row.onward',
          i > 0 && h('a.button', { href: to(i - 1) }, 'Back'),
          h('span', !state.finished && h('button.quiet', { onclick: () => attempt(leave) }, 'Leave the guide')),
          h(done ? 'button.primary' : 'button', { onclick: next }, done ? 'Next' : 'Skip'),
        ),
    ),
  )
}

async function leave() {
  await post('admin/setup', { finished: true })
  location.hash = '#safety'
}

/** @param {Api.SetupDrive[]} list */
function inUse(list) {
  return (
    list.length > 0 &&
    section(
      'In use',
      h(
        'ul.plain',
        list.map(d =>
          h(
            'li',
            h('b', d.name),
            ' ',
            h('code', d.where),
            d.avail > 0 && h('small', ` room for ${bytes(d.avail)}`),
            d.system && h('small.warn', ' on the system disk'),
            d.state !== 'online' && h('small', ' · ' + d.state),
          ),
        ),
      ),
      list.some(d => d.kind !== 'bucket') &&
        h('small', 'The room is less than the free space, because Strake leaves a reserve free on each drive.'),
    )
  )
}

/** @param {Question<unknown>} options @param {Action} done */
const framed = ({ title, text, ...spec }, done) => section(title, h('p', text), form({ ...spec, id: 'setup', done }))
/** @param {Api.Setup} state */
const refused = state => ({ content: section('', h('p', sentence(state.refused ?? ''))) })

/**
 * @param {Api.Setup} state
 * @param {string} kind
 * @param {Question<unknown> | Promise<Question<unknown>>} spec
 * @param {string} [warning]
 */
async function adding(state, kind, spec, warning) {
  const list = state.drives.filter(d => d.kind === kind)
  const done = list.some(d => !d.system)
  /** @param {string} warning */
  const notice = warning =>
    done
      ? section('', h('p', 'The step Copies takes your files off the system disk.'))
      : h('section.needs', h('p.warn', sentence(warning)), h('p', 'Add a disk here. The step Copies then moves them.'))
  return { content: [warning && notice(warning), inUse(list), framed(await spec, redraw)], done }
}

/** @param {Api.Setup} state */
function disks(state) {
  return state.refused ? refused(state) : adding(state, 'disk', diskForm(), state.system_disk)
}

/** @param {Api.Setup} state */
function nas(state) {
  return state.refused ? refused(state) : adding(state, 'nas', nasForm())
}

/** @param {Api.Setup} state */
function bucket(state) {
  return adding(state, 'bucket', bucketForm(state))
}

/** @param {Api.Setup} state @param {Action} next */
async function copies(state, next) {
  if (!state.refused)
    return {
      content: framed(
        { ...(await copiesForm(!state.schedule && !state.declined?.includes('snapshots'))), title: '' },
        next,
      ),
    }
  return { content: [refused(state).content, !state.schedule && framed(snapshotsForm(), next)], done: !!state.schedule }
}

/** @param {string} title @param {string[]} names */
const listed = (title, names) =>
  names.length > 0 &&
  section(
    title,
    h(
      'ul.plain',
      names.map(name => h('li', h('b', name))),
    ),
  )

/** @param {Api.Setup} setup */
function people({ people: names = [] }) {
  const added = () =>
    attempt(async () => {
      const { note } = await post('admin/setup/family', {}).finally(redraw)
      if (note) toast(note)
    })
  return { content: [listed('Who signs in', names), framed(personForm(), added)], done: names.length > 0 }
}

/** @param {Api.Setup} setup */
async function alerts({ alerts: names = [] }) {
  const beats = (await get('admin/config')).settings.some(s => s.key === 'notify.heartbeat' && s.value)
  return {
    content: [
      listed('Alerts go to', names),
      framed(alertsForm(), redraw),
      beats
        ? section('Heartbeat', h('p', 'The server requests its heartbeat URL while it works. Settings can change it.'))
        : framed(heartbeatForm(), redraw),
    ],
    done: names.length > 0 || beats,
  }
}

async function network() {
  const { panel, open } = await networkPanel(redraw)
  return { content: section('', panel), done: open }
}

/** @param {Api.Setup} _ @param {Action} next */
async function kit(_, next) {
  const [{ kitPanel }, { state }, keys] = await Promise.all([import('./kit.js'), get('admin/kits'), get('admin/keys')])
  const theft =
    keys.password === 'disk' &&
    section(
      'If the server is stolen',
      h(
        'p',
        'Your files are encrypted, but the password lies in clear on the server, so that it can start by itself. Whoever steals the machine can read them all.',
      ),
      h(
        'p',
        'To prevent that, save the kit, and run ',
        h('code', 'strake key protect'),
        ' on the server. After each boot it then waits until you give a password with ',
        h('code', 'strake key unlock'),
        '. The names and sizes of files stay readable, unless the disk itself is encrypted.',
      ),
    )
  return { content: h('div', section('', kitPanel({ onSaved: next })), theft), done: state === 'saved' }
}

/** @param {Api.Setup} state @returns {Promise<Shown>} */
async function finish(state) {
  const [n, kits, s] = await Promise.all([get('admin/network'), get('admin/kits'), get('status')])
  const first = state.people?.[0]
  /** @param {string} title @param {string} text @param {string} href */
  const card = (title, text, href) =>
    h('section', h('h2', title), h('p', text), h('div.row', h('a.button.primary', { href }, title)))
  const left = [
    state.system_disk && ['disks', sentence(state.system_disk)],
    !n.open && ['network', 'The server is not open to your network with HTTPS.'],
    !first && ['people', 'Nobody was added yet, so a device would connect as the administrator.'],
    kits.state !== 'saved' && ['kit', 'No up-to-date recovery kit is saved. You need one when this machine is gone.'],
  ].filter(Boolean)
  return {
    content: [
      h('p', 'Now let your family in. ', h('a', { href: '#safety' }, 'Safety'), ' always says how your files are.'),
      h(
        'div.cards',
        card(
          'Add a person',
          'Each gets a password and a private folder. An administrator can sign in here without a link.',
          '#people/add',
        ),
        card(
          'Connect a device',
          `A laptop${first ? ' of ' + first : ''} joins with one command. Phones get an address and a password.`,
          '#devices/add',
        ),
        card(
          'Connect Windows or a Mac',
          'Samba gives Explorer and Finder a network drive, with Previous Versions and Time Machine.',
          '#devices/samba',
        ),
      ),
      h('div.cards', verdictCards(s)),
      reminders(s),
      left.length > 0 &&
        h(
          'section.needs',
          h('h2', 'Still open'),
          h(
            'ul.events',
            left.map(([name, text]) => h('li', text, ' ', h('a', { href: '#setup/' + name }, 'Do it now'))),
          ),
        ),
    ],
  }
}
