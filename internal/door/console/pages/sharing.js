// Folders that are shared with people. Links, for those without an account, are in link.js.
import { h, sh } from './dom.js'
import { get, post } from './api.js'
import { ask, attempt, toast } from './ask.js'
import { self, member } from './rights.js'
import { sayEnded } from './grants.js'
import { button } from './page.js'
import { pickPath } from './picker.js'

/** @typedef {Partial<Api.FolderShareSet> & { volume: string, path: string }} Shared */

/** @param {string} path */
const names = path => path.split('/').filter(Boolean)
/** @param {Shared} s */
const whom = s => s.user || (s.group ? 'the group ' + s.group : 'everybody')
/** @param {Shared} s */
const may = s => (s.access === 'write' ? 'read and write' : 'read')
/** @param {string} verb @param {Shared} s @param {boolean} main */
const typed = (verb, s, main) =>
  `strake folder ${verb} ${sh(s.path)} ${s.user ? sh(s.user) : s.group ? '--group ' + sh(s.group) : '--everybody'}${s.access === 'write' ? ' --write' : ''}${s.create ? ' --create' : ''}${main ? '' : ' -V ' + sh(s.volume)}`

// folderLink leads to a folder in the file browser.
/** @param {string} volume @param {string} path */
export const folderLink = (volume, path, text = path) =>
  h('a', { href: '#files/' + [volume, ...names(path)].map(encodeURIComponent).join('/') }, text)

// places are the ways to one's own folder and to those that others have shared. i is what self() answered.
/** @param {Api.Me} i */
export function places(i) {
  const seen = new Set()
  const shared = i.shared.filter(s => !seen.has(s.volume + s.path) && seen.add(s.volume + s.path))
  if (!i.home && !shared.length) return ''
  return h(
    'p.places',
    i.home && folderLink(i.volumes[0], i.home, 'My folder'),
    shared.length > 0 && [
      i.home && ' · ',
      'Shared with me: ',
      shared.map((s, n) => [
        n > 0 && ', ',
        folderLink(s.volume, s.path, names(s.path).at(-1) || s.volume),
        s.from && h('small', ` from ${s.from}`),
      ]),
    ],
  )
}

// shareButton is the button for a folder that this person may share, else null.
/** @param {Here} here @param {string | undefined} path @param {Act} act */
export async function shareButton(here, path, act) {
  if (path === undefined || path.startsWith('/.strake/') || (here.main && (path === '/' || path === '/home')))
    return null
  return (await owns(here, path))
    ? h('button', { onclick: act(() => shareFolder(here, path)) }, 'Share with people…')
    : null
}

// accessButton leads to the page Sharing, for a path that this person may ask about; else null.
/** @param {Here} here @param {string | undefined} path */
export async function accessButton(here, path) {
  if (path === undefined || path.startsWith('/.strake/') || !(await owns(here, path))) return null
  return h('a.button', { href: '#sharing?' + new URLSearchParams({ volume: here.volume, path }) }, 'Who has access')
}

/** @param {Here} here @param {string} path */
async function owns(here, path) {
  const i = await self()
  return i.admin || (here.main && i.home && (path + '/').startsWith(i.home + '/'))
}

// shareFolder asks with whom to share a folder; without a path, also which.
/** @param {InVolume} here @param {string} [path] */
export async function shareFolder(here, path) {
  const { shares, users, groups } = await get('folders')
  const top = (member() && (await self()).home) || ''
  const now = shares.filter(s => s.volume === here.volume && s.path === path)
  /** @param {Values} v */
  const request = (v, whom = v.user) => {
    const [kind, name] = whom.split(':')
    return {
      volume: here.volume,
      path: path ?? (v.path || 'FOLDER'),
      [kind]: name ?? true,
      access: v.access,
      ...(v.create && { create: true }),
    }
  }
  /** @param {Api.FolderShare} s */
  const shown = s => {
    const line = h(
      'span',
      h('br'),
      `Shared with ${whom(s)}, to ${may(s)}. `,
      (!member() || s.from) &&
        h(
          'button.quiet',
          {
            type: 'button',
            onclick: () =>
              attempt(async () => {
                await takeBack(s)
                line.remove()
              }),
          },
          'take back',
        ),
    )
    return line
  }
  return ask({
    title: path ? 'Share ' + path : 'Share a folder',
    label: 'Share it',
    text: [
      'They get this folder and all in it, and do not see what is beside it. The share follows the folder if you rename or move it.',
      now.map(shown),
    ],
    fields: /** @type {(Field | false)[]} */ ([
      !path && {
        name: 'path',
        label: 'Folder',
        required: true,
        placeholder: top + '/photos',
        browse: from => pickPath(here.volume, from || top),
      },
      !path && { name: 'create', label: 'Make the folder if it is missing', type: 'checkbox', value: true },
      {
        name: 'user',
        label: 'With',
        required: true,
        choices: [
          ['', 'Choose…'],
          ...users.map(u => ['user:' + u, u]),
          ...groups.map(g => ['group:' + g, 'the group ' + g]),
          ['everybody', 'everybody who has an account here'],
        ],
      },
      {
        name: 'access',
        label: 'They may',
        choices: [
          ['read', 'read'],
          ['write', 'read, add, change and delete'],
        ],
      },
    ]).filter(Boolean),
    command: v => typed('share', request(v, v.user || 'user:NAME'), here.main),
    go: async v => {
      const s = await post('folders', request(v))
      toast(`${s.path} is shared with ${whom(s)}.`)
    },
  })
}

/** @param {Api.FolderShare} s */
const takeBack = s =>
  post('folders', {
    volume: s.volume,
    path: s.path,
    user: s.user,
    group: s.group,
    everybody: s.everybody,
    access: 'none',
  }).then(sayEnded)

// shareList lists the shares that this person manages. main is the name of the default volume.
/** @param {string} main */
export async function shareList(main) {
  const { shares } = await get('folders')
  /** @param {Api.FolderShare} s */
  const end = s =>
    ask({
      title: 'Take the share back',
      label: 'Take it back',
      danger: true,
      text: `${s.path} is then no longer shared with ${whom(s)}. The files stay.`,
      command: () => typed('unshare', { ...s, access: 'none' }, s.volume === main),
      go: () => takeBack(s),
    })
  if (!shares.length) return h('p', 'No folder is shared.')
  return h(
    'ul.people',
    shares.map(s =>
      h(
        'li',
        h(
          'div',
          s.volume !== main && s.volume + ': ',
          s.missing ? s.path : folderLink(s.volume, s.path),
          h('small', `With ${whom(s)}, to ${may(s)}. Shared by ${s.from || 'an administrator'}.`),
          s.missing &&
            h(
              'small.warn',
              s.by_path
                ? 'No folder has this path now. A new one there would be shared.'
                : 'The folder is gone, or where the share does not follow.',
            ),
          s.suspended && h('small.warn', 'Suspended: who shared it is disabled, or no longer an administrator.'),
        ),
        (!member() || s.from) && button('Take back…', () => end(s)),
      ),
    ),
  )
}
