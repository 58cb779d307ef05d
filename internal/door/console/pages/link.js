// Links for people without an account: the dialog that makes one, and their list.
import { h, section, table, time, sh, count, bytes, part } from './dom.js'
import { get, post, me } from './api.js'
import { ask, tell } from './ask.js'
import { button } from './page.js'
import { member } from './rights.js'

/** @type {Choice[]} */
const spans = [
  ['1', 'a day'],
  ['7', 'a week'],
  ['30', 'a month'],
  ['365', 'a year'],
]
// inDays is the time so many days from now.
/** @param {string} days */
export const inDays = days => new Date(Date.now() + Number(days) * 864e5).toISOString()

/** @type {Choice[]} */
const uses = [
  ['', 'see and download'],
  ['upload', 'see, download and add files'],
  ['upload-only', 'only add files, and see nothing'],
]
/** @type {[string, number][]} */
const sizes = [
  ['100MiB', 100 * 2 ** 20],
  ['1GiB', 2 ** 30],
  ['10GiB', 10 * 2 ** 30],
  ['100GiB', 100 * 2 ** 30],
  ['1TiB', 2 ** 40],
]

// makeLink asks for a link to a file or, with dir, a folder, and shows it. flag names the volume in the command.
/** @param {{ volume: string, path: string, dir: boolean, flag?: string }} options */
export function makeLink({ volume, path, dir, flag = '' }) {
  /** @param {Values} v */
  const uploads = v => !!v.upload
  /** @type {Field[]} */
  const forFolders = [
    { name: 'upload', label: 'Visitors may', choices: uses, value: '' },
    {
      name: 'max_bytes',
      label: 'Accept at most',
      choices: sizes.map(([name, n]) => [name, bytes(n).replace('.0', '')]),
      value: '10GiB',
      when: uploads,
      hint: 'For all uploads together. They never replace a file.',
    },
    {
      name: 'max_files',
      label: 'In at most this many files',
      type: 'number',
      value: 1000,
      required: true,
      when: uploads,
      check: n => (/^[1-9]\d{0,8}$/.test(n) ? '' : 'Give a whole number, 1 or more.'),
    },
  ]
  return ask({
    title: 'Link to ' + path,
    label: 'Make a link',
    text: `Anyone with the link can use this ${dir ? 'folder' : 'file'}, without an account.`,
    fields: [
      { name: 'days', label: 'The link works for', choices: spans, value: '7' },
      ...(dir ? forFolders : []),
      {
        name: 'password',
        label: 'Password (optional)',
        type: 'password',
        autocomplete: 'new-password',
        hint: 'Send it by another way than the link.',
      },
      {
        name: 'whole',
        label: 'Publish the whole volume',
        type: 'checkbox',
        required: true,
        when: v => /^\/(\.strake\/snapshots(\/[^/]+)?)?$/.test(path) && v.upload !== 'upload-only',
        hint: h(
          'span.warn',
          `This link opens all of volume ${volume}, private folders included, to anybody who has it.`,
        ),
      },
    ],
    command: v =>
      `strake link create ${sh(path)} --for ${v.days}d${uploads(v) ? ` --${v.upload} --max-size ${v.max_bytes} --max-files ${sh(v.max_files)}` : ''}${v.password ? ' --password' : ''}${flag}`,
    go: async v => {
      const limits = uploads(v) && {
        upload: true,
        upload_only: v.upload === 'upload-only',
        max_bytes: new Map(sizes).get(v.max_bytes),
        max_files: Number(v.max_files),
      }
      const s = await post('admin/shares', {
        volume,
        path,
        expires: inDays(v.days),
        password: v.password,
        ...limits,
      })
      setTimeout(() => show(s))
    },
  })
}

/** @param {string} host */
const local = host => /^(localhost|127\.[\d.]+|\[::1\])$/.test(host)

// The address in the browser is known to work, also through a proxy, but not for others if it is this machine's own.
/** @param {Api.Share} s */
function show(s) {
  const url =
    local(location.hostname) && s.address && !local(new URL(s.address).hostname) ? s.address : location.origin + s.link
  const reach = local(new URL(url).hostname)
    ? ' It works on this machine only, until the server is open to the network.'
    : ''
  tell(
    'The link',
    'Copy it now: it is not shown again. Under ' +
      (me.role === 'files' ? '' : 'People, ') +
      'Sharing you can end it.' +
      reach,
    { Link: url },
  )
}

/** @param {Api.Share} share */
function allows({ uploads: u, protected: locked }) {
  return [
    !u ? 'download' : u.only ? 'add files only' : 'download and add files',
    locked && ', with a password',
    u && h('div', h('small', `Received ${u.files} of ${count(u.max_files, 'file')}, ${part(u.bytes, u.max_bytes)}`)),
  ]
}

/** @param {{ id?: string, path?: string }} link */
export const endButton = ({ id, path }) =>
  button('End it…', () =>
    ask({
      title: 'End the link',
      danger: true,
      text: `The link no longer gives access to ${path}.`,
      command: () => `strake link remove ${id}`,
      go: () => post('admin/shares/delete', { id }),
    }),
  )

// linkList is a section with a member's own links, or with all of them.
export async function linkList() {
  const { shares } = await get('admin/shares'),
    all = me.role !== 'files'
  /** @param {Api.Share} s */
  const row = s => [
    all ? `${s.volume}: ${s.path}` : s.path,
    h('div', s.missing ? h('span.warn', 'nothing now: the file is gone') : allows(s)),
    [time(s.created), all && s.user && ' by ' + s.user],
    time(s.expires),
    endButton(s),
  ]
  return section(
    'Links',
    table(
      ['Path', 'Visitors may', 'Made', 'Works until', ''],
      shares.map(row),
      `${member() ? 'You have made no link' : 'Nothing is shared by a link'}. Open a file or folder under Files to make one.`,
    ),
  )
}
