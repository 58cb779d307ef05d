// The earlier versions of a file or folder.
import { h, bytes, count, time, when, sh, timeOfDay } from './dom.js'
import { get, post, stream, mayAdmin } from './api.js'
import { ask, toast } from './ask.js'
import { flag } from './paths.js'
import { asText } from './paths.js'

// versions shows them in box, if there are any. may are the rights at the file; act makes a handler of an action.
/**
 * @param {HTMLElement} box
 * @param {Here} here
 * @param {string[]} names
 * @param {Api.Meta} entry
 * @param {Api.Rights} may
 * @param {Act} act
 */
export async function versions(box, here, names, entry, may, act) {
  const path = asText(names)
  if (path === undefined || path.startsWith('/.strake/')) return
  const q = { volume: here.volume, path }
  const list = await get('versions', q).then(
    r => r.versions,
    () => [],
  )
  if (!list.length) return
  /** @param {Api.FileVersion} v */
  const copy = v =>
    ask({
      title: `Restore ${entry.name}`,
      label: 'Restore it',
      text: 'The earlier version comes back beside the file, with its date in the name. The file stays as it is.',
      command: () => `strake versions ${sh(path)} --restore ${sh(v.id)}${flag(here)}`,
      go: async () => {
        toast(`It is back as ${(await post('versions/restore', { ...q, id: v.id })).path}.`)
      },
    })
  /** @param {Api.FileVersion} v */
  const replace = v =>
    ask({
      title: `Replace ${entry.name}`,
      label: 'Replace it',
      text: 'The earlier version takes the place of the file. A snapshot of the current state is taken first.',
      command: () => `strake snapshot restore ${sh(v.snapshot ?? '')} ${sh(path)}${flag(here)}`,
      go: async () => {
        await stream('admin/snapshots/restore', { ...q, name: v.snapshot })
        toast('It is replaced. What it had before is among its earlier versions.')
      },
    })
  box.append(
    h('h2', 'Earlier versions'),
    h(
      'ul.events',
      list.map(v => {
        const href = '/v1/versions/content?' + new URLSearchParams({ ...q, id: v.id })
        return h(
          'li',
          time(v.mtime),
          h(
            'span',
            bytes(v.size),
            v.path && ', as ' + v.path,
            mayAdmin() && v.snapshot && ', in ' + v.snapshot,
            ' ',
            h('a', { href, target: '_blank', rel: 'noopener' }, 'view'),
            ' ',
            h('a', { href, download: entry.name }, 'download'),
            ' ',
            may.write && h('button.quiet', { onclick: act(() => copy(v)) }, 'restore'),
            mayAdmin() &&
              v.snapshot &&
              !v.path &&
              h('button.quiet', { onclick: act(() => replace(v)) }, 'replace the file'),
          ),
        )
      }),
    ),
  )
}

// restoreFolderButton offers to restore the folder at path, if a snapshot has it.
/** @param {Here} here @param {string | undefined} path @param {Act} act */
export async function restoreFolderButton(here, path, act) {
  if (path === undefined || path.startsWith('/.strake/')) return null
  const states = await get('versions', { volume: here.volume, path }).then(
    r => r.folder,
    () => null,
  )
  return states && h('button', { onclick: act(() => restoreFolder(here, path, states)) }, 'Restore this folder…')
}

/** @param {Here} here @param {string} path @param {Api.FolderVersion[]} states */
async function restoreFolder(here, path, states) {
  /** @param {string} id */
  const typed = id => `strake versions ${sh(path)} --restore ${sh(id)} --in-place${flag(here)}`
  const midnight = new Date().setHours(0, 0, 0, 0),
    regular = states.filter(s => !s.undo)
  const yesterday = regular.find(s => Date.parse(s.taken) < midnight) || regular[0] || states[0]
  /** @type {string | undefined} */
  let undo // the state before the first attempt, also if that failed midway
  /** @param {string} id @param {Say} say */
  const run = (id, say) =>
    stream('versions/restore-folder', { volume: here.volume, path, id }, e => {
      undo ||= e.before
      if (!e.end) say(`${count(e.changed, 'item')} restored…`)
    })
  const end = await ask({
    title: 'Restore ' + path,
    label: 'Restore the folder',
    danger: true,
    text: 'The folder gets back the files that it had then, and newer files are removed. You can undo this for a week.',
    fields: [
      {
        name: 'id',
        label: 'As it was',
        value: yesterday.id,
        rest: true,
        choices: states.map(s => [s.id, moment(s.taken) + purpose(s)]),
      },
    ],
    command: v => typed(v.id),
    go: (v, say) => run(v.id, say),
  })
  if (!end) return undo !== undefined
  const left = [...(end.denied || []), ...(end.kept || [])]
  const written = end.written || []
  const refused = left.filter(p => !written.includes(p))
  /** @type {(why: string, paths: string[]) => string} */
  const explain = (why, paths) =>
    paths.length ? ` ${why}: ${paths.slice(0, 10).join(', ')}${paths.length > 10 ? ', and more' : ''}.` : ''
  const unchanged =
    explain('You cannot restore or remove these, so they are unchanged', refused) +
    explain('These were saved during the restore, so they keep their new content', written)
  if (!undo) {
    toast('Nothing was changed.' + unchanged, left.length > 0)
    return false
  }
  window.dispatchEvent(new HashChangeEvent('hashchange')) // shows the result behind the question
  return ask({
    title: 'The folder is restored',
    label: 'Undo',
    cancel: 'Keep it',
    danger: true,
    text: `${count(end.changed, 'item')} restored, ${end.removed} removed.${unchanged} To undo this later, restore the folder to the state marked "before a restore".`,
    command: () => typed('snapshot/' + undo),
    go: async (_, say) => {
      await run('snapshot/' + undo, say)
      toast('The restore is undone.')
    },
  })
}

// purpose tells a snapshot that somebody has named, or that a restore has taken, from the scheduled ones.
/** @param {Api.FolderVersion} s */
function purpose({ id, undo }) {
  const name = id.replace(/^snapshot\//, '')
  if (undo) return ', before a restore'
  return /^(auto|before-restore)-/.test(name) ? '' : ', ' + name
}

// moment is a time with its day, also for today.
/** @param {string} t */
function moment(t) {
  const day = new Date(t).toDateString(),
    daysAgo = (/** @type {number} */ n) => new Date(Date.now() - n * 864e5).toDateString()
  const clock = timeOfDay(new Date(t))
  return day === daysAgo(0) ? 'Today, ' + clock : day === daysAgo(1) ? 'Yesterday, ' + clock : when(t)
}
