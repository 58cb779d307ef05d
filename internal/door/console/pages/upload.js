// Uploads: files and folders, several at a time, with progress.
import { h, bytes, count } from './dom.js'
import { me, post, reason, Refused } from './api.js'
import { ask, attempt, toast } from './ask.js'
import { filesChanged } from './page.js'
import { field, shown, url } from './paths.js'
import { rights } from './rights.js'

const atATime = 3
const maxListed = 100 // failures

/** @typedef {{ path: string[], file?: File, message: string }} Failure an empty folder has no file */

// uploads shows those that are running, and what has failed. They stay while the person looks at other folders and pages.
export const uploads = h('div.uploads')
addEventListener('beforeunload', e => uploads.querySelector('.bar') && e.preventDefault())
addEventListener('signedout', () => uploads.replaceChildren())

// fromInput are the files of an input element, with their paths below what was chosen.
/** @param {HTMLInputElement} input */
export function fromInput(input) {
  return {
    files: [...(input.files ?? [])].map(file => ({ file, path: (file.webkitRelativePath || file.name).split('/') })),
    folders: [],
  }
}

// fromDrop are the files and folders that were dropped, with all in them.
/** @param {DataTransfer} transfer */
export async function fromDrop(transfer) {
  /** @type {Uploads} */
  const out = { files: [], folders: [] }
  const entries = [...transfer.items].map(i => i.webkitGetAsEntry?.()).filter(Boolean) // before anything is awaited
  /** @param {FileSystemEntry} entry @param {string[]} above */
  const walk = async (entry, above) => {
    const path = [...above, entry.name]
    if (entry.isFile) {
      out.files.push({
        file: await new Promise((ok, no) => /** @type {FileSystemFileEntry} */ (entry).file(ok, no)),
        path,
      })
      return
    }
    const reader = /** @type {FileSystemDirectoryEntry} */ (entry).createReader()
    let any = false
    for (;;) {
      // it gives a hundred at a time
      const some = await new Promise((ok, no) => reader.readEntries(ok, no))
      if (!some.length) break
      any = true
      for (const e of some) await walk(e, path)
    }
    if (!any) out.folders.push(path)
  }
  for (const e of entries) await walk(e, [])
  return out
}

// upload sends files to a directory. It asks before it replaces.
/**
 * @param {string} volume
 * @param {string[]} dir
 * @param {Uploads} options
 */
export async function upload(volume, dir, { files, folders }) {
  const where = dir.length ? '/' + dir.map(shown).join('/') : volume
  const total = files.reduce((n, f) => n + f.file.size, 0)
  const sent = new Map()
  /** @type {Upload[]} */
  const there = []
  /** @type {Failure[]} */
  const failed = []
  const text = h('span'),
    bar = h('i'),
    stop = new AbortController()
  const panel = h(
    'section',
    h('div.row.head', h('h2', 'Upload to ' + where), h('button', { onclick: () => stop.abort() }, 'Stop')),
    h('div.bar', bar),
    text,
  )
  uploads.append(panel)
  addEventListener('signedout', () => stop.abort(), { signal: stop.signal })
  let done = 0
  const show = () => {
    const n = [...sent.values()].reduce((a, b) => a + b, 0)
    bar.style.width = (total ? (100 * n) / total : 100) + '%'
    text.textContent = `${count(done, 'file')} of ${files.length}, ${bytes(n)} of ${bytes(total)}`
  }
  /** @param {Upload[]} list @param {boolean} replace */
  const run = async (list, replace) => {
    const queue = list.values() // shared, so that each file is taken once
    await Promise.all(
      Array.from({ length: atATime }, async () => {
        for (const f of queue) {
          if (stop.signal.aborted) break
          try {
            await send(volume, [...dir, ...f.path.map(encodeURIComponent)], f.file, replace, stop.signal, n => {
              sent.set(f, n)
              show()
            })
            done++
          } catch (e) {
            if (e.status === 412 && !replace) there.push(f)
            else if (!stop.signal.aborted) failed.push({ ...f, message: e.message })
          }
          show()
        }
      }),
    )
  }
  show()
  await run(files, false)
  if (there.length && !stop.signal.aborted) {
    const names =
      there
        .slice(0, 5)
        .map(f => f.path.join('/'))
        .join(', ') + (there.length > 5 ? ' …' : '')
    if (
      await ask({
        title: `${count(there.length, 'file already exists', 'files already exist')} in ${where}`,
        label: 'Replace',
        cancel: 'Skip',
        text: [names, await fateOf(volume, dir, there)],
        go: () => true,
      })
    )
      await run(there, true)
  }
  const ops = folders.map(f => ({
    op: 'mkdir',
    parents: true,
    ...field('path', [...dir, ...f.map(encodeURIComponent)]),
  }))
  if (ops.length && !stop.signal.aborted)
    await post('batch', { volume, ops }).catch(e => {
      for (const path of folders) failed.push({ path, message: e.message })
    })
  if (failed.length) {
    const outcome = 'could not be uploaded to ' + where,
      elsewhere = panel.parentNode && !panel.isConnected // another page is shown, to the same person
    if (elsewhere) toast(`${count(failed.length, 'item')} ${outcome}. Open Files to retry.`, true)
    failed.sort((a, b) => a.path.join('/').localeCompare(b.path.join('/'), undefined, { numeric: true }))
    listFailures(panel, outcome, failed, what => upload(volume, dir, what))
  } else {
    panel.remove()
    if (!stop.signal.aborted)
      toast(`${count(done, 'file')} uploaded${done < files.length ? `, ${files.length - done} skipped` : ''}.`)
  }
  stop.abort() // removes the listener, which holds the files
  filesChanged()
}

// listFailures shows in panel what was not uploaded, and why, until each is tried again or the list is dismissed.
/** @param {HTMLElement} panel @param {string} title @param {Failure[]} failed @param {(what: Uploads) => unknown} again */
function listFailures(panel, title, failed, again) {
  /** @param {Failure[]} some */
  function retry(some) {
    const taken = new Set(some),
      rest = failed.filter(f => !taken.has(f))
    if (rest.length) listFailures(panel, title, rest, again)
    else panel.remove()
    const files = some.flatMap(({ file, path }) => (file ? { file, path } : []))
    attempt(() => again({ files, folders: some.filter(f => !f.file).map(f => f.path) }))
  }
  const lines = failed.slice(0, maxListed).map(f => {
    const name = f.path.join('/')
    return h(
      'li',
      h('div', h('b', name), h('p.error', f.message)),
      failed.length > 1 && h('button', { 'aria-label': 'Retry ' + name, onclick: () => retry([f]) }, 'Retry'),
    )
  })
  panel.className = 'needs'
  panel.replaceChildren(
    h(
      'div.row.head',
      h('h2', { role: 'alert' }, `${count(failed.length, 'item')} ${title}`),
      h('button.primary', { onclick: () => retry(failed) }, failed.length > 1 ? 'Retry all' : 'Retry'),
      h('button', { onclick: () => panel.remove() }, 'Dismiss'),
    ),
    h('ul.topics', lines, failed.length > maxListed && h('li', `and ${count(failed.length - maxListed, 'other')}`)),
  )
}

// fateOf says what becomes of the files that an upload replaces. Each may have a policy of its own, so it promises
// nothing for more files than it asks the server about.
/** @param {string} volume @param {string[]} dir @param {Upload[]} files */
async function fateOf(volume, dir, files) {
  const asked = files.slice(0, 50).map(f => rights(volume, [...dir, ...f.path.map(encodeURIComponent)]))
  const keeps = (await Promise.allSettled(asked)).map(r => (r.status === 'fulfilled' ? r.value.keeps : ''))
  const all = (/** @type {string} */ where) => keeps.filter(k => k === where).length === files.length
  if (all('trash')) return 'The old content goes to the trash.'
  if (all('versions')) return 'The old content stays under Earlier versions.'
  if (all('nothing')) return 'The old content will be gone for good, unless a snapshot has it.'
  if (keeps.includes('nothing'))
    return 'Some or all of the old content will be gone for good, unless a snapshot has it.'
  return 'The old content is kept wherever its folder keeps deleted files.'
}

// send is one file. XMLHttpRequest is what tells how much was sent.
/**
 * @param {string} volume
 * @param {string[]} names
 * @param {File} file
 * @param {boolean} replace
 * @param {AbortSignal} signal
 * @param {(sent: number) => void} progress
 */
function send(volume, names, file, replace, signal, progress) {
  return new Promise((ok, no) => {
    const x = new XMLHttpRequest()
    x.open('PUT', url('files', volume, names))
    x.setRequestHeader('Strake-Csrf', me.csrf)
    x.setRequestHeader('Content-Type', 'application/octet-stream')
    if (file.lastModified) x.setRequestHeader('Strake-Mtime', new Date(file.lastModified).toISOString())
    if (!replace) x.setRequestHeader('If-None-Match', '*')
    x.upload.onprogress = e => progress(e.loaded)
    x.onload = () => {
      if (x.status < 300) {
        progress(file.size)
        ok(undefined)
        return
      }
      no(new Refused(x.status, reason(x.responseText)))
    }
    x.onerror = () => no(new Refused(0, { message: 'The connection broke.' }))
    x.onabort = () => no(new Refused(0, { message: 'stopped' }))
    signal.addEventListener('abort', () => x.abort())
    x.send(file)
  })
}
