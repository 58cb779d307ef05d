// Volumes: what they hold, what holds for them, and how they were.
import { h, bytes, count, section, table, time, sh, none, when } from './dom.js'
import { get, post, stream, mayAdmin, mayWrite } from './api.js'
import { ask, toast } from './ask.js'
import { diskTable, makeDisk } from './disks.js'
import { pickPath } from './picker.js'
import { act } from './page.js'
import { chooseProtection, currentProtection, policyOf, protectionFields, protectionOf } from './protection.js'
import { usage } from './usage.js'

const periods = /** @type {const} */ (['hourly', 'daily', 'weekly', 'monthly'])
// Counting reads every inode and extent. Beyond this, in all volumes together, it runs only on request.
const countedAtOnce = { inodes: 20_000, bytes: 20 * 2 ** 30 }

/** @param {HTMLElement} main @param {Place} _ @param {AbortSignal} signal */
export default async function open(main, _, signal) {
  const [{ volumes }, { schedules }] = await Promise.all([get('admin/volumes'), get('admin/snapshots/schedules')])
  const first = volumes[0]?.name
  main.append(
    h(
      'div.row.head',
      h('h2', 'Volumes'),
      mayAdmin() && h('button.primary', { onclick: act(makeVolume) }, 'New volume…'),
    ),
  )
  const small = /** @type {const} */ (['inodes', 'bytes']).every(
    k => volumes.reduce((sum, v) => sum + v[k], 0) <= countedAtOnce[k],
  )
  for (const v of volumes) {
    const { snapshots } = v.deleting ? { snapshots: [] } : await get('admin/snapshots', { volume: v.name })
    const { devices } = v.deleting || !mayAdmin() ? { devices: [] } : await get('admin/devices', { name: v.name })
    const top = { volume: v.name, path: '/' },
      counted = () => usage(top, signal)
    const facts = !v.deleting && [
      h('dt', 'Protection'),
      h('dd', currentProtection(await get('admin/policy', top), mayWrite() && (await protectionOf(top)))),
      h('dt', 'Holds'),
      h(
        'dd',
        small
          ? counted()
          : h('button.inline', { onclick: e => e.currentTarget.replaceWith(counted()) }, 'Count files and savings'),
      ),
    ]
    main.append(
      volume(
        v,
        snapshots,
        schedules.find(s => s.volume === v.name),
        v.name === first,
        facts,
        devices,
      ),
    )
  }
}

/**
 * @param {Api.Volume} v
 * @param {Api.Snapshot[]} snapshots
 * @param {Api.Schedule | undefined} schedule
 * @param {boolean} first
 * @param {Part} facts
 * @param {Api.Device[]} disks
 */
function volume(v, snapshots, schedule, first, facts, disks) {
  const flag = first ? '' : ' -V ' + sh(v.name)
  const full = v.quota_bytes ? v.bytes / v.quota_bytes : 0
  return section(
    '',
    h(
      'div.row.head',
      h('h2', h('a', { href: '#files/' + encodeURIComponent(v.name) }, v.name)),
      v.deleting
        ? h('small', 'is being deleted')
        : mayAdmin() && [
            h('button', { onclick: act(() => setVolume(v)) }, 'Change…'),
            h('button', { onclick: act(() => chooseProtection({ volume: v.name, main: first }, '/')) }, 'Protection…'),
            h('button', { onclick: act(() => takeSnapshot(v, flag)) }, 'Take a snapshot…'),
            h('button', { onclick: act(() => setSchedule(v, schedule, flag)) }, 'Schedule…'),
            h('button', { onclick: act(() => makeDisk(v.name, flag)) }, 'New disk…'),
            h('button', { onclick: act(() => deleteVolume(v)) }, 'Delete…'),
          ],
    ),
    h(
      'dl',
      facts,
      h('dt', 'With the trash'),
      h(
        'dd',
        bytes(v.bytes),
        v.quota_bytes
          ? [` of at most ${bytes(v.quota_bytes)}`, h('div.thin', h('div.bar', h('i', { 'width%': 100 * full })))]
          : '',
      ),
      h('dt', 'Encryption'),
      h('dd', v.encrypted ? `${v.cipher}, key version ${v.key_version}` : 'none'),
      h('dt', 'Snapshots'),
      h(
        'dd',
        schedule
          ? 'scheduled: ' +
              periods
                .filter(p => schedule[p])
                .map(p => `${schedule[p]} ${p}`)
                .join(', ') +
              (schedule.protected ? '; protected' : '') +
              (schedule.gives_way ? '; gives way' : '')
          : 'no schedule',
      ),
    ),
    disks.length > 0 && diskTable(disks, flag),
    snapshots.length > 0 &&
      table(
        ['Snapshot', 'Taken', 'Only it has', ''],
        [...snapshots]
          .reverse()
          .slice(0, 100)
          .map(s => [
            [
              h(
                'a',
                { href: `#files/${encodeURIComponent(v.name)}/.strake/snapshots/${encodeURIComponent(s.name)}` },
                s.name,
              ),
              !none(s.until) && h('small', ' kept until ' + when(s.until)),
            ],
            time(s.created),
            bytes(s.held_bytes),
            s.deleting
              ? 'is being deleted'
              : mayAdmin() && [
                  h('button', { onclick: act(() => restore(v, s, flag)) }, 'Restore…'),
                  h(
                    'button',
                    {
                      onclick: act(() =>
                        ask({
                          title: `Delete snapshot ${s.name}`,
                          label: 'Delete',
                          danger: true,
                          command: () => `strake snapshot remove ${sh(s.name)}${flag}`,
                          go: () => post('admin/snapshots/delete', { volume: v.name, name: s.name }),
                        }),
                      ),
                    },
                    'Delete…',
                  ),
                ],
          ]),
      ),
  )
}

const size = { hint: 'Such as 500GB. Empty: no bound.' }

// makeVolume proposes the copies of the default volume.
async function makeVolume() {
  const { choices, note } = await protectionOf({ path: '/' }),
    usual = choices.find(c => c.current)?.id
  // A volume that names no copies inherits them, and also their later changes.
  /** @param {Values} v */
  const policy = v => (v.copies === usual ? '' : policyOf(v))
  return ask({
    title: 'New volume',
    label: 'Make it',
    fields: [
      { name: 'name', label: 'Name', required: true, rest: true },
      ...protectionFields(
        { choices: choices.map(c => ({ ...c, current: false })), note },
        { label: 'Policy', hint: 'Keys that you leave out have their defaults.' },
        usual,
      ),
      { name: 'quota_bytes', label: 'At most', ...size },
      {
        name: 'cipher',
        label: 'Encryption',
        choices: [['', 'As the server is set up'], 'aes-256-gcm', 'xchacha20-poly1305', 'none'],
        value: '',
      },
    ],
    command: v =>
      `strake volume create ${sh(v.name || 'NAME')}${policy(v) ? ' --policy ' + sh(policy(v)) : ''}${v.quota_bytes ? ' --quota-bytes ' + sh(v.quota_bytes) : ''}${v.cipher ? ' --cipher ' + v.cipher : ''}`,
    go: v =>
      post('admin/volumes', {
        name: v.name,
        policy: policy(v),
        cipher: v.cipher,
        ...(v.quota_bytes && { quota_bytes: v.quota_bytes }),
      }),
  })
}

/** @param {Api.Volume} v */
function setVolume(v) {
  const was = v.quota_bytes ? bytes(v.quota_bytes) : ''
  return ask({
    title: `Change ${v.name}`,
    label: 'Change it',
    fields: [
      { name: 'quota_bytes', label: 'At most', value: was, ...size },
      { name: 'name', label: 'Name', value: v.name, required: true, rest: true },
    ],
    command: x =>
      `strake volume set ${sh(v.name)}${x.quota_bytes !== was ? ' --quota-bytes ' + sh(x.quota_bytes || '0') : ''}${x.name !== v.name ? ' --rename ' + sh(x.name) : ''}`,
    go: async x => {
      await post('admin/volumes/set', {
        name: v.name,
        ...(x.quota_bytes !== was && { quota_bytes: x.quota_bytes || 0 }),
        ...(x.name !== v.name && { rename: x.name }),
      })
      return true
    },
  })
}

/** @param {Api.Volume} v */
function deleteVolume(v) {
  return ask({
    title: `Delete ${v.name}`,
    label: 'Delete it',
    danger: true,
    text: `All ${bytes(v.bytes)} in it are gone for good, with its snapshots. There is no way back.`,
    fields: [
      {
        name: 'confirm',
        label: 'Its name once more',
        required: true,
        check: x => (x === v.name ? '' : `Type ${v.name}.`),
      },
    ],
    command: x => `strake volume remove ${sh(v.name)} --confirm ${sh(x.confirm || 'NAME')}`,
    go: async x => {
      await post('admin/volumes/delete', { name: v.name, confirm: x.confirm })
      return true
    },
  })
}

/** @param {Api.Volume} v @param {string} flag */
function takeSnapshot(v, flag) {
  const name = new Date().toISOString().slice(0, 16).replace('T', '_').replace(':', '-')
  return ask({
    title: `Take a snapshot of ${v.name}`,
    label: 'Take it',
    text: 'It takes no time and, at first, no space.',
    fields: [
      { name: 'name', label: 'Name', value: name, required: true, rest: true },
      {
        name: 'days',
        label: 'Days for which nobody may delete it',
        hint: 'Empty: it can be deleted at any time.',
        check: x => (/^\d+$/.test(x) ? '' : 'Enter a number of days.'),
      },
    ],
    command: x => `strake snapshot create ${sh(x.name || 'NAME')}${x.days ? ` --keep-for ${x.days}d` : ''}${flag}`,
    go: async x => {
      await post('admin/snapshots', {
        volume: v.name,
        name: x.name,
        ...(x.days && {
          until: new Date(Date.now() + Number(x.days) * 864e5).toISOString(),
          for_ns: Number(x.days) * 864e11,
        }),
      })
      return true
    },
  })
}

/** @param {Api.Volume} v @param {Partial<Api.Schedule> | undefined} s @param {string} flag */
function setSchedule(v, s = {}, flag) {
  return ask({
    title: `Snapshot schedule of ${v.name}`,
    label: 'Set it',
    text: 'How many of each are kept. Zeros: none is taken.',
    fields: periods.map(p => ({
      name: p,
      label: p[0].toUpperCase() + p.slice(1),
      value: s[p] || 0,
      check: x => (/^\d+$/.test(x) ? '' : 'Enter a number.'),
    })),
    command: x =>
      periods.some(p => +x[p])
        ? 'strake snapshot schedule set' +
          periods
            .filter(p => +x[p] || s[p])
            .map(p => ` --${p} ${x[p] || 0}`)
            .join('') +
          flag
        : 'strake snapshot schedule unset' + flag,
    go: async x => {
      await post('admin/snapshots/schedules', {
        volume: v.name,
        ...Object.fromEntries(periods.map(p => [p, Number(x[p] || 0)])),
      })
      return true
    },
  })
}

/** @param {Api.Volume} v @param {Api.Snapshot} s @param {string} flag */
function restore(v, s, flag) {
  const top = `/.strake/snapshots/${s.name}`
  /** @param {string} path */
  const source = async path => (await pickPath(v.name, `${top}/${path}`, { files: true }))?.replace(top, '')
  /** @param {string} path */
  const target = async path => (await pickPath(v.name, path))?.replace(/\/?$/, () => '/restored-' + s.name) // a new name
  return ask({
    title: `Restore from ${s.name}`,
    label: 'Restore',
    danger: true,
    text: 'The files are restored from this snapshot. A snapshot of the current state is taken first.',
    fields: [
      { name: 'path', label: 'File or folder', hint: 'Empty: the whole volume.', browse: source },
      { name: 'to', label: 'Make a copy at', hint: 'Empty: restore in place.', browse: target },
    ],
    command: x =>
      `strake snapshot restore ${sh(s.name)}${x.path ? ' ' + sh(x.path) : ''}${x.to ? ' --to ' + sh(x.to) : ''}${flag}`,
    go: async (x, say) => {
      const end = await stream('admin/snapshots/restore', { volume: v.name, name: s.name, path: x.path, to: x.to }, e =>
        say(`${count(e.seen, 'file')} looked at, ${e.changed} changed`),
      )
      toast(
        end.before
          ? `It is restored. To undo this, ${end.was_missing ? `delete ${x.path}` : `restore ${x.path || 'the volume'} from the snapshot ${end.before}`}.`
          : 'It is restored.',
      )
      return true
    },
  })
}
