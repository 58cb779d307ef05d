// One file or folder: a look at it, what holds for it, where it lies, and how it was.
import { h, bytes, count, when, time, sh, command } from './dom.js'
import { get, post, mayWrite, mayAdmin } from './api.js'
import { ask, attempt, toast } from './ask.js'
import { encoded, asText, flag, url } from './paths.js'
import { makeLink } from './link.js'
import { planks } from './planks.js'
import { preview } from './preview.js'
import { versions, restoreFolderButton } from './past.js'
import { chooseProtection, currentProtection, protectionOf } from './protection.js'
import { usage } from './usage.js'
import { member, rights, self } from './rights.js'
import { shareButton, accessButton } from './sharing.js'
import { askName, remove, transfer } from './actions.js'
import { itemOf } from './feed.js'

// details shows an entry of a folder, or the folder itself where that is null.
/** @param {Here} here @param {Api.Meta | null} entry @param {Action} again */
export async function details(here, entry, again) {
  const names = entry ? [...here.names, encoded(entry)] : here.names
  const path = asText(names),
    address = url('files', here.volume, names)
  const isDir = !entry || entry.type === 'directory',
    name = entry ? entry.name : path
  const may = await rights(here.volume, names).catch(() => rights(here.volume, here.names)) // a symlink may lead nowhere
  const removable = entry && (isDir ? await rights(here.volume, here.names) : may).delete // may is about the things in a folder
  if (entry && isDir && may.delete) may.delete = (await rights(here.volume, here.names)).delete // its own rights are about what is in it
  const mayLink = (member() ? may.read || (isDir && may.write) : mayWrite()) && !(await self()).guest
  const dialog = h('dialog.wide'),
    open = new AbortController()
  const close = () => {
    open.abort()
    dialog.close()
    dialog.remove()
  }
  dialog.addEventListener('cancel', e => {
    e.preventDefault()
    close()
  })
  /** @param {Action} fn */
  const act = fn => () => {
    close()
    return attempt(async () => {
      if (await fn()) again()
    })
  }
  const facts = h('dl'),
    lies = h('div'),
    past = h('div.past')
  /** @param {string} k @param {Part} v */
  const fact = (k, v) => facts.append(h('dt', k), h('dd', v))
  dialog.append(
    h('div.row.head', h('h2', name), h('button', { onclick: close, 'aria-label': 'Close' }, 'Close')),
    (!isDir && may.read && (await preview(entry, here.volume, names, open.signal).catch(() => null))) || '',
    h(
      'div.row',
      may.read &&
        h(
          'a.button',
          { href: isDir ? url('archive', here.volume, names) : address, download: isDir ? true : entry.name },
          'Download',
        ),
      mayLink &&
        path !== undefined &&
        h(
          'button',
          { onclick: act(() => makeLink({ volume: here.volume, path, dir: isDir, flag: flag(here) })) },
          'Link…',
        ),
      isDir && (await shareButton(here, path, act)),
      await accessButton(here, path),
      isDir && may.write && (await restoreFolderButton(here, path, act)),
      removable && h('button', { onclick: act(() => askName(itemOf(here, entry))) }, 'Rename…'),
      removable && h('button', { onclick: act(() => transfer('move', here, [itemOf(here, entry)])) }, 'Move…'),
      entry &&
        may.read &&
        (member() || mayWrite()) &&
        h('button', { onclick: act(() => transfer('copy', here, [itemOf(here, entry)])) }, 'Copy…'),
      mayWrite() &&
        path !== undefined &&
        h('button', { onclick: act(() => chooseProtection(here, path)) }, 'Protection…'),
      mayAdmin() && isDir && path !== undefined && h('button', { onclick: act(() => quota(here, path)) }, 'Quota…'),
      mayAdmin() &&
        !isDir &&
        path !== undefined &&
        h('button', { onclick: act(() => retention(here, path)) }, 'Retention…'),
      removable && h('button', { onclick: act(() => remove([itemOf(here, entry)])) }, 'Delete…'),
    ),
    h('p'),
    facts,
    lies,
    past,
  )
  if (document.querySelector('dialog.wide')) return close() // a double click
  document.body.append(dialog)
  dialog.showModal()
  if (path === undefined) {
    fact(
      'Name',
      'It is not valid UTF-8: the console downloads, moves and deletes such files. For the rest use a mount.',
    )
    return
  }

  const q = { volume: here.volume, path }
  if (!isDir) fact('Size', `${bytes(entry.size)}${entry.size < 1024 ? '' : `, ${count(entry.size, 'byte')}`}`)
  else if (may.list) fact('Holds', usage(q, open.signal))
  if (entry) fact('Changed', time(entry.mtime))
  await Promise.all([
    !member() && administration(fact, lies, q, here, entry, isDir),
    !isDir && versions(past, here, names, entry, may, act),
  ])
}

// administration adds what members are not told.
/**
 * @param {(name: string, value: Part) => void} fact
 * @param {HTMLElement} lies
 * @param {{ volume: string, path: string }} q
 * @param {Here} here
 * @param {Api.Meta | null} entry
 * @param {boolean} isDir
 */
async function administration(fact, lies, q, here, entry, isDir) {
  if (entry) fact('Owner', `user ${entry.uid}, group ${entry.gid}, mode ${entry.mode.toString(8)}`)
  const [p, protection, limit, held] = await Promise.all([
    get('admin/policy', q).catch(() => null),
    mayWrite() && protectionOf(q),
    isDir ? get('admin/quota', q).catch(() => null) : null,
    isDir ? null : get('admin/retention', q).catch(() => null),
  ])
  if (p) fact('Protection', currentProtection(p, protection))
  if (limit?.bytes) fact('Quota', `${bytes(limit.used_bytes)} of ${bytes(limit.bytes)} are used`)
  if (held?.active)
    fact(
      'Held',
      'nobody changes or deletes it' +
        (held.until && !held.until.startsWith('0001') ? ' before ' + when(held.until) : ''),
    )
  if (!isDir) await whereItLies(lies, q, here)
}

/** @param {HTMLElement} box @param {{ volume: string, path: string }} q @param {Here} here */
async function whereItLies(box, q, here) {
  const [x, { drives }] = await Promise.all([get('admin/explain', q).catch(() => null), get('admin/drives')])
  if (!x) return
  const inline = x.extents.filter(e => e.kind === 'inline' || e.journal).reduce((n, e) => n + e.len, 0)
  /** @type {Record<string, number>} */
  const stored = {}
  /** @type {Record<string, number>} */
  const marks = {}
  for (const e of x.extents) if (e.segment && !e.journal) stored[e.segment] = (stored[e.segment] || 0) + e.stored_len
  let survives = Infinity
  for (const s of x.segments) {
    survives = Math.min(survives, s.survives)
    for (const c of s.copies) {
      const parts = c.layout.includes('+') ? parseInt(c.layout, 10) : 1
      for (const d of c.drives) if (d) marks[d] = (marks[d] || 0) + (stored[s.id] || 0) / parts
    }
  }
  box.append(
    h('h2', 'Where it is stored'),
    h(
      'p',
      x.dirty_bytes ? `${bytes(x.dirty_bytes)} are in memory still. ` : '',
      inline ? `${bytes(inline)} are kept with the metadata, which every drive has a copy of. ` : '',
      x.segments.length
        ? survives < 0
          ? h('span.bad', 'It cannot be read now.')
          : survives
            ? `Any ${survives === 1 ? 'one' : survives} of these drives may fail.`
            : h('span.warn', 'If one of these drives fails, it is lost.')
        : '',
    ),
    h('div', Object.keys(marks).length ? planks(drives, { marks }) : ''),
    h('div.row', command(`strake explain ${sh(q.path)}${flag(here)}`)),
  )
}

/** @param {Here} here @param {string} path */
async function quota(here, path) {
  const q = await get('admin/quota', { volume: here.volume, path })
  return ask({
    title: 'Quota of ' + path,
    label: 'Set it',
    text:
      q.bytes || q.inodes
        ? `${bytes(q.used_bytes)} in ${count(q.used_inodes, 'file or folder', 'files and folders')} count to it now.`
        : 'It has no quota now.',
    fields: [
      { name: 'bytes', label: 'At most', value: q.bytes ? bytes(q.bytes) : '', hint: 'Such as 50GB. Empty: no bound.' },
      {
        name: 'inodes',
        label: 'Files at most',
        value: q.inodes || '',
        hint: 'Empty: no bound.',
        check: v => (/^\d+$/.test(v) ? '' : 'Enter a number.'),
      },
    ],
    command: v => `strake quota set ${sh(path)} --bytes ${sh(v.bytes || 0)} --inodes ${v.inodes || 0}${flag(here)}`,
    go: async v => {
      await post('admin/quota', { volume: here.volume, path, bytes: v.bytes || 0, inodes: Number(v.inodes || 0) })
      toast('Done.')
    },
  })
}

/** @param {Here} here @param {string} path */
function retention(here, path) {
  return ask({
    title: 'Retention of ' + path,
    label: 'Set it',
    text: 'Until then nobody can change, move or delete the file, through any protocol.',
    fields: [
      {
        name: 'mode',
        label: 'Mode',
        choices: [
          ['governance', 'governance: an administrator can end it sooner'],
          ['compliance', 'compliance: nobody can end it sooner'],
        ],
        value: 'governance',
      },
      { name: 'until', label: 'Until', type: 'date', required: true, rest: true },
    ],
    command: v => `strake retention set ${sh(path)} --mode ${v.mode} --until ${v.until || '2027-01-31'}${flag(here)}`,
    go: async v => {
      await post('admin/retention', {
        volume: here.volume,
        path,
        mode: v.mode,
        until: new Date(v.until + 'T00:00:00').toISOString(),
      })
      toast('Done.')
    },
  })
}
