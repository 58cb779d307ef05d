// Download, copy, move, rename and delete items of one volume. A true result says that something may have changed.
import { h, bar, bytes, count, put, sh, when } from './dom.js'
import { post, request, worded } from './api.js'
import { ask, toast, undoButton, withdrawUndo } from './ask.js'
import { isFolder, metaOf } from './feed.js'
import { Wrong } from './form.js'
import { filesChanged } from './page.js'
import { asText, flag, pathKey, shown, url } from './paths.js'
import { checkName, nameTaken, pickFolder } from './picker.js'
import { restore } from './restore.js'
import { rights } from './rights.js'

/** @typedef {{ item: Item, kind?: string, message: string }} Failure */
/** @typedef {{ succeeded: Item[], failures: Failure[], deletion?: string, undo?: Action, where?: string }} Result of a job, so far */

const filesPerRequest = 200
const maxOperands = 5 // that a form and its command name
const maxFailures = 100 // in a report
const words = {
  copy: { verb: 'Copy', doing: 'Copying', done: 'copied' },
  move: { verb: 'Move', doing: 'Moving', done: 'moved' },
  delete: { verb: 'Delete', doing: 'Deleting', done: 'deleted' },
}

/** @param {Item[]} items */
const subject = items => (items.length === 1 ? items[0].entry.name : count(items.length, 'item'))
/** @param {string[]} names */
const readable = names => '/' + names.map(shown).join('/')
/** @param {string[]} names */
const quoted = names => sh(asText(names) ?? 'PATH')
/** @param {Item[]} items */
const operands = items =>
  [...items.slice(0, maxOperands).map(i => quoted(i.names)), ...(items.length > maxOperands ? ['…'] : [])].join(' ')

// within returns a test for paths that are in one of the items, or are one of its folders.
/** @param {Item[]} items @returns {(names: string[]) => boolean} */
function within(items) {
  const folders = new Set(items.filter(isFolder).map(i => pathKey(i.names)))
  return names => names.some((_, n) => folders.has(pathKey(names.slice(0, n + 1))))
}

/** @param {string[]} names @returns {(item: Item) => boolean} */
function isIn(names) {
  const key = pathKey(names)
  return i => pathKey(i.folder.names) === key
}

// outermost leaves out the results of a search that are in a folder among them.
/** @param {Item[]} items */
function outermost(items) {
  const covered = within(items)
  return items.filter(i => !i.found || !covered(i.folder.names))
}

// download saves a file as it is, and anything else as one zip file. The items are below here.
/** @param {Here} here @param {Item[]} items */
export async function download(here, items) {
  const [first] = items
  let href = url(isFolder(first) ? 'archive' : 'files', here.volume, first.names)
  if (items.length > 1) {
    const paths = outermost(items).map(i => i.names.slice(here.names.length).join('/'))
    const { id } = await post('selections', { volume: here.volume, paths })
    href = url('archive', here.volume, here.names, { selection: id })
  }
  h('a', { href, download: items.length > 1 || isFolder(first) || first.entry.name }).click()
}

// rename never replaces another file. It returns the new path.
/** @param {Item} item @param {string} name */
export async function rename({ folder, names }, name) {
  if (checkName(name)) throw new Wrong('name', checkName(name))
  const to = { to: '/' + folder.names.join('/'), name: encodeURIComponent(name) }
  const [failure] = (await post('move', { volume: folder.volume, paths: [names.join('/')], ...to })).failed
  if (failure) throw new Wrong('name', failure.kind === 'file exists' ? nameTaken : failure.message)
  withdrawUndo()
  return [...folder.names, to.name]
}

// askName is rename for an item that is not in a list.
/** @param {Item} item */
export function askName(item) {
  const { entry, folder, names } = item
  /** @param {string} name */
  const path = name => quoted([...folder.names, encodeURIComponent(name || 'NAME')])
  return ask({
    title: 'Rename ' + entry.name,
    label: 'Rename',
    fields: [{ name: 'name', label: 'New name', value: entry.name, required: true }],
    command: v => `strake mv ${quoted(names)} ${path(v.name)}${flag(folder)}`,
    go: async v => v.name !== entry.name && rename(item, v.name),
  })
}

// fate says what becomes of the files that are deleted or replaced in a folder with some rights. With nested, files in
// other folders are affected too, whose policies may differ.
/** @param {Api.Rights} rights @param {boolean} nested */
function fate({ keeps }, nested) {
  if (keeps === 'nothing') return 'are gone for good, because this folder keeps no trash.'
  if (keeps === 'versions') return 'are kept as earlier versions.'
  return keeps && !nested ? 'go to the trash.' : 'go to the trash, if their folder keeps one.'
}

/** @param {Item[]} items */
export async function remove(items) {
  const [{ folder, names, entry }] = items,
    single = items.length === 1,
    nested = items.some(i => i.found || isFolder(i))
  const may = await rights(folder.volume, single && entry.type !== 'symlink' ? names : folder.names)
  const sure = ask({
    title: 'Delete ' + subject(items),
    label: 'Delete',
    danger: true,
    text: [
      h(
        'ul.subjects',
        items.slice(0, maxOperands).map(i => h('li', readable(i.names))),
        items.length > maxOperands && h('li', `and ${count(items.length - maxOperands, 'other')}`),
      ),
      'Deleted files ' + fate(may, nested),
    ],
    command: () => `strake rm -r ${operands(items)}${flag(folder)}`,
    go: () => {},
  })
  /** @type {HTMLElement | null} */
  const confirm = document.querySelector('dialog:last-of-type .danger')
  confirm?.focus() // for Delete, then Enter
  if (!(await sure)) return false
  return job('delete', outermost(items), (send, all, outcome) => {
    if (may.keeps === 'trash')
      outcome.undo = () =>
        restore(folder.volume, [outcome.deletion ?? ''], outcome.succeeded.length === 1).then(filesChanged)
    return send(all)
  })
}

// transfer asks for a folder, and copies or moves the items there.
/** @param {'copy' | 'move'} route @param {Here} here @param {Item[]} items */
export async function transfer(route, here, items) {
  const { verb } = words[route]
  const start = here.names[0] === '.strake' ? here.names.slice(3) : here.names // a snapshot's folder as it is today
  const names = await pickFolder(
    { ...here, names: start },
    {
      title: `${verb} ${subject(items)}`,
      label: verb + ' here',
      barred: within(items),
      check: (names, may) =>
        may.write
          ? route === 'move' && items.every(isIn(names)) && 'That is the current folder. Choose another one.'
          : 'You cannot add files to this folder. Choose another one.',
      command: names => `strake ${route === 'copy' ? 'cp' : 'mv'} ${operands(items)} ${quoted(names)}${flag(here)}`,
    },
  )
  return !!names && sendTo(route, items, names)
}

// movesTo reports whether a move to a folder would change anything, and is possible.
/** @param {Item[]} items @param {string[]} names */
export const movesTo = (items, names) => !within(items)(names) && !items.every(isIn(names))

// drop moves items to the folder that they were dragged onto.
/** @param {Item[]} items @param {string[]} names */
export async function drop(items, names) {
  const { volume } = items[0].folder
  const folder = names.length ? readable(names) : volume
  if (!(await rights(volume, names)).write) throw new Error(`You cannot add files to ${folder}.`)
  return sendTo('move', items, names, ' to ' + folder) // a drag can slip
}

// sendTo copies or moves items to a folder, and asks about names that are taken there. where is for the summary.
/** @param {'copy' | 'move'} route @param {Item[]} items @param {string[]} names */
function sendTo(route, items, names, where = '') {
  const to = '/' + names.join('/'),
    isThere = isIn(names)
  return job(route, outermost(items), async (send, all, outcome) => {
    outcome.where = where
    if (route === 'copy') await send(all.filter(isThere), { to, conflict: 'keep_both' })
    const others = all.filter(i => !isThere(i))
    const taken = await send(others, { to, conflict: 'fail' })
    if (route === 'move') outcome.undo = () => moveBack(outcome.succeeded, names)
    while (taken.length) {
      const choice = await askConflict(taken, names)
      if (!choice) return
      const some = taken.splice(0, choice.all ? taken.length : 1)
      if (choice.conflict === 'skip') continue
      outcome.undo = undefined // moving back would not undo a replacement or a new name
      await send(some, { to, conflict: choice.conflict })
    }
  })
}

// moveBack returns items from the folder that they were moved to. It replaces nothing.
/** @param {Item[]} items @param {string[]} names */
async function moveBack(items, names) {
  /** @type {Map<string, Item[]>} */
  const byOrigin = new Map()
  for (const { entry, folder, names: was } of items) {
    const origin = '/' + folder.names.join('/')
    if (!byOrigin.has(origin)) byOrigin.set(origin, [])
    byOrigin.get(origin)?.push({ entry, folder: { ...folder, names }, names: [...names, ...was.slice(-1)] })
  }
  await job('move', items, async (send, _, outcome) => {
    outcome.where = ' back'
    for (const [to, some] of byOrigin)
      for (const item of await send(some, { to, conflict: 'fail' })) outcome.failures.push({ item, message: nameTaken })
  })
  filesChanged()
}

// askConflict asks about the first of the items whose names are taken in a folder.
/** @param {Item[]} taken @param {string[]} names */
async function askConflict(taken, names) {
  const [item] = taken,
    { volume } = item.folder
  const old = await metaOf(volume, [...names, ...item.names.slice(-1)]).catch(() => null)
  /** @param {Api.Meta} e */
  const facts = e => `${e.type === 'directory' ? 'folder' : bytes(e.size)} · ${when(e.mtime)}`
  const merging = taken.some(isFolder) ? 'Folders are merged: only files with the same name are replaced. ' : ''
  /** @type {Choice[]} */
  const choices = [
    ['keep_both', ['Keep both', h('small', 'The incoming one gets a number in its name.')]],
    ['replace', ['Replace', h('small', `${merging}Replaced files ${fate(await rights(volume, names), !!merging)}`)]],
    ['skip', ['Skip', h('small', 'Both stay where they are.')]],
  ]
  const all = `Do the same for ${count(taken.length - 1, 'other conflict')}`
  return ask({
    title: `${item.entry.name} already exists in ${names.length ? readable(names) : volume}`,
    label: 'Continue',
    cancel: 'Stop',
    text: [old && 'Existing: ' + facts(old), 'Incoming: ' + facts(item.entry)],
    fields: [
      { name: 'conflict', label: 'What should happen?', type: 'radio', value: 'keep_both', choices },
      { name: 'all', label: all, type: 'checkbox', when: () => taken.length > 1 },
    ],
    go: v => v,
  })
}

// job shows the progress of work, and then its outcome. work gets a function that sends items to a route; with the
// conflict 'fail', that returns those whose names are taken. If work sets undo in the outcome, that is offered.
/**
 * @param {keyof typeof words} route
 * @param {Item[]} items
 * @param {(send: (some: Item[], target?: { to: string, conflict: string }) => Promise<Item[]>, all: Item[], outcome: Result) => Promise<unknown>} work
 */
async function job(route, items, work) {
  const { doing, done } = words[route],
    title = `${doing} ${subject(items)}`,
    stop = new AbortController(),
    progress = h('div.thin', { role: 'status' }),
    button = h('button', { onclick: () => dialog.close() }, 'Stop'),
    heading = h('h2', title)
  const onclose = () => {
    stop.abort()
    dialog.remove()
  }
  const dialog = h('dialog.job', { 'aria-label': title, onclose }, heading, progress, h('div.row.end', button))
  /** @type {Result} */
  const outcome = { succeeded: [], failures: [] },
    { failures } = outcome
  let interruption = ''

  /** @type {Parameters<typeof work>[0]} */
  async function send(some, target) {
    const taken = []
    for (let at = 0; at < some.length;) {
      const part = some.slice(at, at + filesPerRequest),
        finished = outcome.succeeded.length + failures.length
      if (part.some(isFolder)) part.length = part.findIndex(isFolder) || 1 // a folder can take long
      at += part.length
      const text = `${finished.toLocaleString('en')} of ${count(items.length, 'item')} · ${part[0].entry.name}`
      put(progress, bar(finished / items.length), h('p', text))
      const paths = part.map(i => i.names.join('/')),
        { deletion } = outcome, // with it, all requests make one entry in the trash
        body = JSON.stringify({ volume: part[0].folder.volume, paths, deletion, ...target })
      const headers = { 'Content-Type': 'application/json' }
      /** @type {Api.SelectionResult & Partial<Api.Deleted>} */
      const result = await (await request('POST', '/v1/' + route, { body, headers, signal: stop.signal })).json(),
        { failed } = result
      outcome.deletion ||= result.deletion
      outcome.succeeded.push(...part.filter((_, n) => !failed.some(f => f.index === n)))
      for (const f of failed) {
        if (f.kind === 'file exists' && target?.conflict === 'fail') taken.push(part[f.index])
        else failures.push({ ...f, item: part[f.index] })
      }
    }
    return taken
  }

  withdrawUndo() // it goes by names, which this job may give to other files
  document.body.append(dialog)
  dialog.showModal()
  addEventListener('beforeunload', e => dialog.isConnected && e.preventDefault(), { signal: stop.signal })
  await work(send, items, outcome).catch(e => {
    interruption = stop.signal.aborted ? 'You stopped it.' : e.message
  })
  stop.abort()
  const succeeded = outcome.succeeded.length,
    skipped = items.length - succeeded - failures.length,
    undo = succeeded ? outcome.undo : undefined
  const summary = interruption
    ? `${succeeded.toLocaleString('en')} or more of ${count(items.length, 'item')} were ${done}.`
    : `${count(succeeded, 'item')} ${done}${outcome.where ?? ''}${skipped ? `, ${skipped.toLocaleString('en')} skipped` : ''}.`
  if (!failures.length && !interruption) {
    dialog.close()
    dialog.remove()
    toast(summary, false, undo)
    return true
  }
  put(heading, interruption ? `${doing} was interrupted` : `${count(failures.length, 'item')} could not be ${done}`)
  const lines = failures
    .slice(0, maxFailures)
    .map(f => h('li', h('b', f.item.entry.name), h('p.error', worded(f.message))))
  const more = failures.length > maxFailures && h('li', `and ${count(failures.length - maxFailures, 'other')}`)
  put(progress, h('p.error', interruption), h('p', summary), h('ul.plain', lines, more))
  put(button, 'Close')
  if (undo) button.before(undoButton(undo, () => dialog.close()))
  if (!dialog.isConnected) {
    dialog.open = false // Stop or another page has removed it
    document.body.appendChild(dialog).showModal()
  }
  return new Promise(closed => dialog.addEventListener('close', () => closed(true)))
}
