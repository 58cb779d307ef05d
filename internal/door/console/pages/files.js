// Files: look, bring in, take out, move, get back.
import { h, put, sh, command } from './dom.js'
import { mayWrite } from './api.js'
import { attempt } from './ask.js'
import * as actions from './actions.js'
import { commandBar } from './commands.js'
import { acceptFiles, acceptItems } from './drag.js'
import { folderFeed, searchFeed, isFolder, metaOf } from './feed.js'
import { listenToKeys, showKeys } from './keyboard.js'
import { button, onFilesChanged, redraw } from './page.js'
import { shown, asText, flag, hash, pathKey, url } from './paths.js'
import { makeFolder } from './picker.js'
import { trash } from './trash.js'
import { upload, uploads, fromInput } from './upload.js'
import { details } from './file.js'
import { listing, preference } from './listing.js'
import { viewable } from './preview.js'
import { member, rights, self } from './rights.js'
import { places } from './sharing.js'
import { showSpace } from './space.js'
import { view } from './viewer.js'

/** @type {string[]} the folder that was shown before: its parent opens with the cursor on it */
let previous = []

/** @param {HTMLElement} main @param {Place} at @param {AbortSignal} signal */
export default async function open(main, at, signal) {
  const i = await self(),
    { volumes } = i
  if (signal.aborted) return
  if (!at.rest.some(Boolean) && member() && i.home) {
    // a member begins in their own folder
    at.rest = [volumes[0], ...i.home.split('/').filter(Boolean)].map(encodeURIComponent)
    history.replaceState(null, '', '#files/' + at.rest.join('/'))
  }
  const volume = at.rest.length && at.rest[0] ? shown(at.rest[0]) : volumes[0]
  const here = { volume, names: at.rest.slice(1).filter(Boolean), main: volume === volumes[0] }
  main.append(
    h(
      'div.row.head',
      crumbs(here),
      volumes.length > 1 &&
        h(
          'select',
          {
            'aria-label': 'Volume',
            onchange: e => {
              location.hash = '#files/' + encodeURIComponent(e.target.value)
            },
          },
          volumes.map(v => h('option', { selected: v === volume }, v)),
        ),
    ),
  )
  main.append(places(i))
  if (at.query.has('trash')) return trash(main, here, at.query, i.home, signal)
  await browse(main, here, at.query, signal)
}

/** @param {Here} here */
function crumbs(here) {
  const below = here.names.map((n, i) => [
    ' / ',
    h('a', { href: hash({ ...here, names: here.names.slice(0, i + 1) }) }, shown(n)),
  ])
  return h('h1.crumbs', h('a', { href: hash({ ...here, names: [] }) }, here.volume), below)
}

/** @param {HTMLElement} main @param {Here} here @param {URLSearchParams} query @param {AbortSignal} signal */
async function browse(main, here, query, signal) {
  const may = await rights(here.volume, here.names)
  if (signal.aborted) return
  const bulk = h('div.bulk', { role: 'group', 'aria-label': 'Selection', hidden: true }),
    list = h('section.files'),
    space = h('div.space.thin', { hidden: !may.write })
  /** @param {boolean} multiple */
  const pick = multiple => {
    const input = h('input', {
      type: 'file',
      multiple: true,
      webkitdirectory: !multiple,
      onchange: () => attempt(() => bring(fromInput(input))),
    })
    input.click()
  }
  /** @param {Uploads} what */
  const bring = what => upload(here.volume, here.names, what)
  /** @param {Item} item */
  async function about(item) {
    const entry = await metaOf(here.volume, item.names)
    if (!signal.aborted) await details(item.folder, entry, redraw)
  }

  const search = h('input', {
    type: 'search',
    value: query.get('find') || '',
    placeholder: here.names.length ? 'Search this folder' : 'Search all files',
    'aria-label': 'Search by name',
    'aria-describedby': 'search-note',
    autocapitalize: 'none',
    spellcheck: 'false',
  })
  const note = h('div', { id: 'search-note' })
  const views = ['List', 'Grid'].map(name =>
    h(
      'button',
      {
        onclick: () => {
          preference('view', name)
          attempt(show)
        },
      },
      name,
    ),
  )
  main.append(
    h(
      'div.row.tools',
      may.write && [
        h('button.primary', { onclick: () => pick(true) }, 'Upload files'),
        h('button', { onclick: () => pick(false) }, 'Upload a folder'),
        button('New folder', () => makeFolder(here).then(made => made && show({ cursor: made, select: () => [made] }))),
      ],
      may.list &&
        may.read &&
        h('a.button', { href: url('archive', here.volume, here.names), download: true }, 'Download all'),
      may.list && h('button', { onclick: () => attempt(() => details(here, null, redraw)) }, 'This folder…'),
      h('a.button', { href: hash(here) + '?trash' }, 'Trash'),
    ),
    space,
    uploads,
    h(
      'div.row.finder',
      { role: 'search' },
      search,
      h('div.switch', views),
      h('button.keyboard', { onclick: showKeys }, 'Shortcuts'),
    ),
    note,
    list,
    bulk,
  )

  let showing = new AbortController(),
    typing = 0,
    shownFor = ''
  /** @type {import('./selection.js').Selection | undefined} */
  let current
  const selectedPaths = () => current?.list().map(i => i.names) ?? []
  // refresh waits until the person has finished with a dialog or a new name.
  function refresh() {
    if (signal.aborted) return
    if (document.querySelector('dialog, .files .rename')) setTimeout(refresh, 300)
    else attempt(() => show({ select: selectedPaths }))
  }
  onFilesChanged(refresh, signal)
  let queried = String(query) !== '' // not by location, which may already be that of the next page
  signal.addEventListener('abort', () => {
    showing.abort()
    clearTimeout(typing)
  })
  // show loads the list. With after, it keeps the scroll position, and puts the cursor on a path if that is there.
  // select returns the paths to select. It is called last, because the old list takes clicks until then.
  /** @param {{ cursor?: string[], select?: () => string[][] }} [after] */
  async function show(after) {
    if (signal.aborted) return
    showing.abort()
    showing = new AbortController()
    shownFor = search.value.trim()
    const name = shownFor,
      asked = name && '?' + new URLSearchParams({ find: name }),
      ends = showing.signal
    if (queried || name) history.replaceState(null, '', hash(here) + asked) // so that going back finds the results again
    queried = name !== ''
    if (may.write) void showSpace(space, here, ends)
    for (const b of views) b.setAttribute('aria-pressed', String(b.textContent === preference('view')))
    bulk.hidden = true
    list.ariaBusy = 'true'
    search.removeAttribute('aria-invalid')
    put(
      note,
      name &&
        h(
          'div.row',
          here.names.length > 0 && h('a', { href: hash({ ...here, names: [] }) + asked }, 'Search all folders'),
          command(
            `strake find${flag(here)}${name.startsWith('-') ? ' --' : ''} ${sh(name)} ${sh(asText(here.names) ?? 'PATH')}`,
          ),
        ),
    )
    const feed = name
      ? searchFeed(here, name, ends)
      : folderFeed(here, ends, 'There is nothing here.' + (may.write ? ' Drop files or folders to bring them in.' : ''))
    try {
      await feed.more()
      while (after && !name && !feed.done) await feed.more()
      if (ends.aborted) return
      const keys = new Set(after?.select?.().map(pathKey))
      const { focus, selection } = present(feed, name !== '', ends)
      current = selection
      if (keys.size) selection.set(feed.items.filter(i => keys.has(pathKey(i.names))))
      const key = after?.cursor && pathKey(after.cursor)
      const item = key ? feed.items.find(i => pathKey(i.names) === key) : undefined
      if (after && document.activeElement !== search) focus(item, 'cursor')
    } catch (e) {
      if (ends.aborted) return
      list.replaceChildren()
      search.setAttribute('aria-invalid', String(e.field === 'name'))
      note.replaceChildren(h('p.error', { role: 'alert' }, e.message))
    }
    list.ariaBusy = 'false'
  }

  // present shows a feed, and connects the keys and the buttons of the selection with it.
  /** @param {Feed} feed @param {boolean} found @param {AbortSignal} ends */
  function present(feed, found, ends) {
    /** @param {Item} item */
    function open(item) {
      if (isFolder(item)) return location.assign(hash({ ...here, names: item.names }))
      return viewable(item.entry) ? view(feed, item, about, ends) : about(item)
    }
    const on = {
      open,
      details: about,
      selected: () => bar.update(),
      commands: () => bar.commands(),
      movable: may.delete,
    }
    const rows = listing(list, feed, on, ends),
      { selection } = rows
    /** @param {Item[]} items */
    const rename = ([item]) =>
      rows.edit(item, async name => {
        const renamed = await actions.rename(item, name)
        /** @param {Item} i */
        const path = i => (i === item ? renamed : i.names) // a click on another row may have ended the edit
        await show({ cursor: path(selection.cursor ?? item), select: () => selection.list().map(path) })
      })
    const readable = may.read || found,
      ofOne = { single: true, inMenuOnly: true }
    /** @type {(import('./commands.js').Tool | false)[]} */
    const tools = [
      { name: 'open', text: 'Open', run: ([item]) => void attempt(() => open(item)), ...ofOne },
      readable && { name: 'download', text: 'Download', run: items => actions.download(here, items) },
      readable &&
        (member() || mayWrite()) && { name: 'copy', text: 'Copy', run: items => actions.transfer('copy', here, items) },
      may.delete && { name: 'move', text: 'Move', run: items => actions.transfer('move', here, items) },
      may.delete && may.write && { name: 'rename', text: 'Rename', run: rename, single: true },
      { name: 'details', text: 'Details', run: ([item]) => about(item), ...ofOne },
      may.delete && { name: 'remove', text: 'Delete', run: actions.remove },
    ]
    const changed = () => show({ cursor: selection.survivor()?.names })
    const bar = commandBar(bulk, selection, tools.filter(Boolean), changed, ends)
    const keys = {
      up: () => here.names.length && location.assign(hash({ ...here, names: here.names.slice(0, -1) })),
      rename: () => bar.run('rename'),
      remove: () => bar.run('remove'),
      search: () => search.focus(),
    }
    listenToKeys(rows, { ...on, ...keys }, ends)
    acceptItems(main, actions.movesTo, (items, names) => actions.drop(items, names).then(changed), ends)
    return rows
  }

  const typed = () => {
    clearTimeout(typing)
    if (search.value.trim() !== shownFor) attempt(show)
  }
  search.addEventListener('input', () => {
    clearTimeout(typing)
    typing = setTimeout(typed, 300)
  })
  search.addEventListener('keydown', e => {
    if (e.key === 'Enter') typed()
  })
  const cursor = previous
  previous = here.names
  await show(cursor.length === here.names.length + 1 ? { cursor } : undefined)

  if (may.write) acceptFiles(main, list, bring, signal)
}
