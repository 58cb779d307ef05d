// Drives: what they hold, how they fare, and what can be done with them.
import { h, put, bytes, count, seconds, section, sh } from './dom.js'
import { get, post, mayAdmin } from './api.js'
import { button, every } from './page.js'
import { ask, attempt, toast } from './ask.js'
import { planks, away } from './planks.js'
import { diskForm, nasForm, bucketForm, copiesForm, diskPicker, pickedPath } from './places.js'
import { offerMirror } from './copies.js'

/** @param {HTMLElement} main @param {Place} at @param {AbortSignal} signal */
export default async function open(main, at, signal) {
  const chosen = at.rest[0] ? decodeURIComponent(at.rest[0]) : ''
  const all = h('div'),
    one = h('div')
  main.append(all, one)
  const setup = mayAdmin() && (await get('admin/setup'))
  /** @typedef {Question<Api.Drive | Api.ProposalApplied>} Offer */

  /** @param {string} text @param {() => Offer | Promise<Offer>} spec */
  const offer = (text, spec) =>
    h(
      'button',
      {
        onclick: () =>
          attempt(async () => {
            const added = await ask(await spec())
            await look()
            if (added && 'tier' in added) await offerMirror(added)
          }),
      },
      text,
    )
  const look = async () => {
    const { drives } = await get('admin/drives')
    put(
      all,
      section(
        '',
        h('p', 'Choose a drive to see its details, or to replace it.'),
        planks(drives, {
          open: d => {
            location.hash = '#storage/drives/' + encodeURIComponent(d.name)
          },
        }),
        setup &&
          h(
            'div.row',
            !setup.refused && [offer('Add a disk…', diskForm), offer('Add a NAS folder…', nasForm)],
            offer('Add a bucket…', () => bucketForm(setup)),
            !setup.refused && offer('Choose the copies…', copiesForm),
            offer('Add with all options…', driveForm),
          ),
      ),
    )
    const d = drives.find(d => d.name === chosen)
    put(one, chosen && (d ? details(d, look) : section(chosen, h('p', 'This drive no longer exists.'))))
  }
  await look()
  if (chosen) one.scrollIntoView({ block: 'nearest' })
  every(5, signal, look)
}

/** @param {Api.Drive} d @param {Action} again */
function details(d, again) {
  const [state, switchTo] = d.state === 'readonly' ? ['online', 'Let it take data'] : ['readonly', 'Only read from it']
  const facts = [
    ['State', [d.state, d.error && h('p.bad', d.error)]],
    ['Where', h('code', d.where)],
    ['Tier', d.tier],
    d.domain !== d.name && ['Failure domain', d.domain],
    ['Holds', `${bytes(d.bytes)} in ${count(d.segments, 'segment')}`],
    ['Free space', d.kind === 'bucket' && !d.quota ? 'no size limit' : `${bytes(d.avail)} left of ${bytes(d.total)}`],
    [
      'Errors',
      d.errors
        ? [count(d.errors, 'call') + ' failed since the start', d.last_error && h('p', d.last_error)]
        : 'none since the start',
    ],
    ...(d.disks || []).map(k => [
      'Disk ' + k.device,
      [
        h({ failing: 'b.bad', degraded: 'b.warn' }[k.condition] || 'span', k.condition),
        k.detail && ': ' + k.detail,
        k.model && h('p', `${k.model} ${k.serial || ''}`),
      ],
    ]),
    d.quota && ['Quota', bytes(d.quota)],
    d.rate && ['Rate', bytes(d.rate) + '/s'],
    d.rate_schedule && ['Rate schedule', d.rate_schedule],
    d.rate_now && ['Rate now', d.rate_now],
    d.reserve && ['Reserve', bytes(d.reserve)],
    d.cached && ['In the cache', bytes(d.cached)],
  ]
  const took = Object.entries(d.latency_ns || {}).sort()
  return section(
    d.name,
    d.note && h('p.warn', d.note),
    h(
      'dl',
      facts.filter(Boolean).map(([k, v]) => [h('dt', k), h('dd', v)]),
    ),
    took.length > 0 && h('p', 'Recent latency: ' + took.map(([op, ns]) => `${op} ${seconds(ns / 1e9)}`).join(', ')),
    mayAdmin() &&
      h(
        'div.row',
        button('Change…', () => setDrive(d), again),
        d.kind === 'bucket' && button('New keys…', () => newKeys(d), again),
        button(
          switchTo,
          () =>
            simple(d, switchTo, `strake drive set ${sh(d.name)} --state ${state}`, 'admin/drives/set', {
              name: d.name,
              state,
            }),
          again,
        ),
        d.state === 'online' && button('Keep another copy…', () => offerMirror(d, true), again),
        replaceable(d) && button('Replace…', () => replaceDrive(d), again),
        button(
          'Empty it…',
          () =>
            simple(
              d,
              'Empty it',
              `strake drive evacuate ${sh(d.name)}`,
              'admin/drives/evacuate',
              { name: d.name },
              'Strake moves all its data to other drives. Then it can be removed.',
            ),
          again,
        ),
        button('Remove…', () => removeDrive(d), again),
      ),
  )
}

/**
 * @param {Api.Drive} d
 * @param {string} title
 * @param {string} typed
 * @param {'admin/drives/set' | 'admin/drives/evacuate'} path
 * @param {Api.Body<'admin/drives/set'>} body
 * @param {string} [text]
 */
function simple(d, title, typed, path, body, text) {
  return ask({
    title: `${title}: ${d.name}`,
    label: title,
    text,
    command: () => typed,
    go: async () => {
      await post(path, body)
      toast('Done.')
    },
  })
}

const tiers = ['hot', 'warm', 'cold']
/** @param {string} name @param {string | boolean} value */
const flag = (name, value) => (value ? ` --${name} ${sh(String(value))}` : '')

/** @param {Api.Drive} d */
function newKeys(d) {
  return ask({
    title: `New keys for ${d.name}`,
    label: 'Test and store them',
    text: 'Strake stores them encrypted. Save a new recovery kit afterwards.',
    fields: [
      { name: 'access_key', label: 'Access key', required: true },
      { name: 'secret_key', label: 'Secret key', type: 'password', required: true, rest: true },
    ],
    command: v => `strake drive set ${sh(d.name)} --access-key ${sh(v.access_key || 'ID')}`,
    go: async v => {
      await post('admin/drives/set', {
        name: d.name,
        keys: { access_key: v.access_key, secret_key: v.secret_key.trim() },
      })
      toast('The new keys are in use.')
    },
  })
}

/** @returns {Question<Api.Drive>} */
function driveForm() {
  return {
    title: 'Add a drive',
    label: 'Add it',
    text: 'A directory on a disk or a NAS, or a bucket.',
    fields: [
      { name: 'name', label: 'Name', required: true, placeholder: 'disk2' },
      {
        name: 'path',
        label: 'Where',
        required: true,
        placeholder: '/mnt/disk2 or s3://BUCKET/PREFIX',
        hint: 'A path of the server, or the URL of a bucket.',
        rest: true,
      },
      {
        name: 'tier',
        label: 'Tier',
        choices: tiers,
        value: 'hot',
        hint: 'hot: fast disks. warm: large disks. cold: buckets and archives.',
      },
      {
        name: 'domain',
        label: 'Failure domain',
        hint: 'Such as a shelf. Copies are spread over these. Empty: nothing.',
      },
      { name: 'quota', label: 'At most', hint: 'How much may be stored there. Empty: all there is.' },
    ],
    command: v =>
      `strake drive add ${sh(v.name || 'NAME')} ${sh(v.path || 'PATH')}${v.tier !== 'hot' ? ' --tier ' + v.tier : ''}${flag('domain', v.domain)}${flag('quota', v.quota)}`,
    go: async v => {
      const d = await post('admin/drives', drop(v))
      toast(d.note || `Added as drive ${d.name}.`)
      return d
    },
  }
}

// drop leaves out what is empty.
/** @param {Values} v */
export const drop = v => Object.fromEntries(Object.entries(v).filter(([, x]) => x !== '' && x !== undefined))

/** @param {Api.Drive} d */
function setDrive(d) {
  /** @type {Record<string, string>} */
  const was = {
    tier: d.tier,
    domain: d.domain,
    quota: d.quota ? bytes(d.quota) : '',
    rate: d.rate ? bytes(d.rate) + '/s' : '',
    reserve: d.reserve ? bytes(d.reserve) : '',
    path: d.where,
  }
  /** @param {Values} v */
  const changed = v =>
    Object.fromEntries(
      Object.entries(v)
        .filter(([k, x]) => x !== was[k])
        .map(([k, x]) => [k, x === '' ? '0' : x]),
    )
  return ask({
    title: `Change ${d.name}`,
    label: 'Change it',
    fields: [
      { name: 'path', label: 'Where it is now', value: was.path, required: true, rest: true },
      { name: 'tier', label: 'Tier', choices: tiers, value: d.tier },
      { name: 'domain', label: 'Failure domain', value: d.domain, required: true },
      { name: 'quota', label: 'At most', value: was.quota },
      { name: 'reserve', label: 'Reserve on its disk', value: was.reserve },
      { name: 'rate', label: 'Speed limit', hint: 'Such as 10MB/s.', value: was.rate },
    ],
    command: v =>
      `strake drive set ${sh(d.name)}` +
      Object.entries(changed(v))
        .map(([k, x]) => flag(k, x))
        .join(''),
    go: async v => {
      await post('admin/drives/set', { name: d.name, ...changed(v) })
      toast('Done.')
    },
  })
}

// replaceable is whether a command puts a new disk in the place of this one. A node adds its new disk itself.
/** @param {Api.Drive} d */
export const replaceable = d => d.kind !== 'node'

/** @param {Api.Drive} d */
export async function replaceDrive(d) {
  // A cluster lists no disks. The new disk of a dead drive may be mounted where the old one was.
  const listed =
    d.kind === 'bucket' || (await get('admin/setup').catch(() => null))?.refused
      ? null
      : await get('admin/setup/disks').catch(() => null)
  const disks = (listed?.disks ?? []).map(k => (away(d) && k.drive === d.name ? { ...k, drive: undefined } : k))
  return ask({
    title: `Replace ${d.name}`,
    label: 'Replace it',
    text: away(d)
      ? 'Put in the new disk and mount it. Strake rebuilds the data of the old one from the other copies.'
      : 'Mount the new disk. Strake moves the data of the old one to it, and tells you when the old one can be removed.',
    fields: [
      ...diskPicker(disks, {
        label: 'Where the new one is',
        ...(d.kind === 'bucket' && { placeholder: 's3://BUCKET/PREFIX' }),
      }),
      {
        name: 'same_disk',
        label: 'It is on the same disk',
        type: 'checkbox',
        hint: 'Only for trying this out: one failure loses both.',
      },
    ],
    command: v =>
      `strake drive replace ${sh(d.name)} ${sh(pickedPath(v) || '/mnt/NEW')}${v.same_disk ? ' --same-disk' : ''}`,
    go: async v => {
      await post('admin/drives/replace', { name: d.name, path: pickedPath(v), same_disk: v.same_disk })
      toast('The replacement has begun.')
    },
  })
}

/** @param {Api.Drive} d */
async function removeDrive(d) {
  const only = await get('admin/drives/only', { name: d.name, limit: 10 }).catch(() => ({ files: [], more: false })) // the server checks again
  const names =
    only.files.map(f => f.path + (f.trashed ? ' (in the trash)' : '')).join(', ') + (only.more ? ' and more' : '')
  return ask({
    title: `Remove ${d.name}`,
    label: 'Remove it',
    danger: true,
    text: only.files.length
      ? `These files have data that no other drive has: ${names}.`
      : 'Strake forgets the drive. It refuses if something has no other copy.',
    fields: [
      {
        name: 'lose',
        label: 'Lose what has no other copy',
        type: 'checkbox',
        hint: 'For a dead disk whose data cannot be saved.',
      },
    ],
    command: v => `strake drive remove ${sh(d.name)}${v.lose ? ' --lose' : ''}`,
    go: async v => {
      await post('admin/drives/remove', { name: d.name, lose: v.lose })
      location.hash = '#storage/drives'
      toast(`${d.name} was removed.`)
    },
  })
}
