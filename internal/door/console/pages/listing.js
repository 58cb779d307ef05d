// A feed as a list or a grid, which can be sorted, selected with mouse and touch, and renamed in place.
import { h, bytes, put, time, when } from './dom.js'
import { attempt, toast } from './ask.js'
import { startDrag } from './drag.js'
import { columns, folderSizes, isFolder, stem } from './feed.js'
import { icon, typeOf } from './icons.js'
import { onMenuRequest, showMenu } from './menu.js'
import { asText, hash, shown, url } from './paths.js'
import { Selection } from './selection.js'
import { isPicture, isVideo, thumbnails } from './thumbnails.js'
import { du } from './usage.js'
import { viewport } from './viewport.js'

// The server walks a folder to count it, so counting without a request has limits. Times are in milliseconds.
const unasked = { folders: 200, each: 1000, total: 4000 }
const preferences = { view: 'List', column: 'Name', direction: 'ascending' }

// preference returns a choice, after setting it if there is a value. The browser remembers it, if it lets pages
// store anything.
/** @param {keyof typeof preferences} name @param {string} [value] */
export function preference(name, value) {
  try {
    if (value) localStorage.setItem('files-' + name, value)
    else value = localStorage.getItem('files-' + name) ?? ''
  } catch {}
  preferences[name] = value || preferences[name]
  return preferences[name]
}

/** @param {Item} item */
const isUncounted = item => isFolder(item) && !folderSizes.has(item.entry) && asText(item.names) !== undefined

// listing shows a feed in box, and loads the rest of it.
/**
 * @param {HTMLElement} box
 * @param {Feed} feed
 * @param {Record<'open' | 'details', (item: Item) => unknown> & { selected: Action, commands(): Command[], movable?: boolean }} on
 * @param {AbortSignal} signal
 */
export function listing(box, feed, on, signal) {
  const grid = !feed.trash && preference('view') === 'Grid',
    picture = thumbnails(signal),
    sizes = h('button.quiet', { onclick: () => countFolders(), hidden: true }, 'Show all folder sizes'),
    more = h('button.more', { onclick: extend, hidden: true }, 'Show more'),
    state = h('p', { role: 'status' }),
    body = h(grid ? 'tbody.tiles' : 'tbody.lines', { role: 'rowgroup' })
  let column = preference('column') in columns ? preference('column') : 'Name',
    descending = preference('direction') === 'descending',
    touch = false
  if (feed.trash) [column, descending] = feed.trash === 'deletions' ? ['Changed', true] : ['Name', false]
  const selection = new Selection(feed, () => {
    paint()
    on.selected()
  })
  const all = h('input', {
    type: 'checkbox',
    'aria-label': 'Select all',
    onchange: () => selection.setAll(all.checked),
  })
  const headers = Object.keys(columns).map(name =>
    h(
      'th.' + name.toLowerCase(),
      { role: 'columnheader' },
      h('button', { onclick: () => sortBy(name) }, feed.trash && name === 'Changed' ? 'Deleted' : name),
    ),
  )
  // The roles are explicit, because a table loses its own where CSS lays it out as a grid.
  const table = h(
    'table',
    { role: 'grid', tabindex: '0', 'aria-label': 'Files', 'aria-multiselectable': 'true' },
    h('thead', h('tr', { role: 'row' }, h('th.check', { role: 'columnheader' }, h('label', all)), headers)),
    body,
  )
  table.addEventListener('pointerdown', e => {
    touch = e.pointerType === 'touch'
  })
  const rows = viewport(body, feed, row, update, signal)

  /** @param {Item} item */
  function row(item) {
    const { entry, folder, names, trashed } = item,
      dir = isFolder(item),
      byKeys = { tabindex: '-1' } // the whole list is one stop of the Tab key
    /** @param {string} kind @param {...Part} content */
    const cell = (kind, ...content) => h('td.' + kind, { role: 'gridcell' }, content)
    const face = h(isVideo(entry) ? 'span.face.video' : 'span.face', icon(typeOf(entry)))
    if (grid && !dir && (isPicture(entry) || isVideo(entry))) picture(face, url('thumbnail', folder.volume, names))
    const href = trashed ? item.href : dir ? hash({ ...folder, names }) : url('files', folder.volume, names)
    const place = '/' + folder.names.map(shown).join('/')
    const label = h(
      'span.label',
      h('bdi', { dir: 'ltr' }, entry.name),
      entry.target && h('small', ' → ' + entry.target),
    )
    const el = h(
      'tr',
      {
        role: 'row',
        class: item.found && 'found',
        onclick: e => clicked(e, item),
        // A finger on a draggable row could not open the menu, nor a mouse select text in the field of a new name.
        onpointerdown: e => {
          el.draggable = !!on.movable && e.pointerType === 'mouse' && !el.querySelector('.rename')
        },
        ondragstart: e => el.draggable && (include(item) ? startDrag(e, selection.list()) : e.preventDefault()),
      },
      cell('check', h('input', byKeys, { type: 'checkbox', 'aria-label': 'Select ' + entry.name })),
      cell(
        'name',
        h(dir ? 'a.open.dir' : 'a.open', byKeys, { href, title: label.textContent, draggable: 'false' }, face, label),
        item.found &&
          h(
            'small.where',
            trashed
              ? `kept until ${when(trashed.expires)} · ${trashed.replaced ? 'replaced in' : 'from'} ${place}`
              : ['in ', h('a', { href: hash(folder) }, place)],
          ),
      ),
      !grid && [
        cell('type', typeOf(entry)),
        cell('size', !dir && bytes(entry.size)),
        cell('changed', time(entry.mtime)),
      ],
      cell(
        'more',
        h('button.quiet.details', byKeys, { 'aria-label': 'Details of ' + entry.name, title: 'Details' }, '⋯'),
      ),
    )
    onMenuRequest(el, at => menu(item, at))
    return el
  }
  // include makes sure that a gesture on an item acts on it: with the selection if it is part of that, else alone. It
  // returns false while it is too early to act.
  /** @param {Item} item */
  function include(item) {
    table.focus({ preventScroll: true })
    selection.pick(item, selection.items.has(item) ? 'cursor' : 'only')
    return !selection.pending
  }
  /** @param {Item} item @param {Point} at */
  function menu(item, at) {
    if (include(item)) showMenu(at, on.commands())
  }
  function menuAtCursor() {
    const [first] = selection.list(),
      { cursor } = selection,
      item = cursor && (!first || selection.items.has(cursor)) ? cursor : first,
      box = item && rows.reveal(item)?.querySelector('.label')?.getBoundingClientRect()
    if (box) menu(item, { x: box.left, y: box.bottom })
  }
  /** @param {HTMLElement} el @param {Item} item @param {number} index */
  function update(el, item, index) {
    const checked = selection.items.has(item)
    if (folderSizes.has(item.entry)) el.querySelector('.size')?.replaceChildren(bytes(folderSizes.get(item.entry)))
    el.id = 'file-' + index
    el.setAttribute('aria-rowindex', String(index + 2)) // the header is the first
    el.setAttribute('aria-selected', String(checked))
    Object.assign(el.querySelector('input') ?? {}, { checked })
    if (el.classList.toggle('cursor', item === selection.cursor)) table.setAttribute('aria-activedescendant', el.id)
  }
  function paint() {
    const n = selection.items.size
    all.checked = n > 0 && n === feed.items.length
    all.indeterminate = n > 0 && !all.checked
    table.classList.toggle('selecting', n > 0)
    rows.paint()
  }

  /** @param {MouseEvent} e @param {Item} item */
  function clicked(e, item) {
    /** @param {string} selector */
    const hit = selector => /** @type {Element} */ (e.target).closest(selector)
    if (hit('.where a, .rename')) return
    if (hit('a')) e.preventDefault()
    table.focus({ preventScroll: true })
    if (hit('.details')) attempt(() => on.details(item))
    else if (e.shiftKey) selection.pick(item, 'range')
    else if (e.ctrlKey || e.metaKey || hit('.check') || (touch && selection.items.size)) selection.pick(item, 'toggle')
    else if (hit('a') || touch ? e.detail < 2 : e.detail === 2 && selection.cursor === item) {
      // A double click on a name opens once, and not also the row that then appears there.
      selection.pick(item, 'cursor')
      attempt(() => on.open(item))
    } else if (e.detail < 2) selection.pick(item, 'only')
  }

  /** @param {string} name */
  function sortBy(name) {
    descending = name === column ? !descending : name === 'Size' || name === 'Changed' // the largest or newest first
    column = name
    if (!feed.trash) {
      preference('column', name)
      preference('direction', descending ? 'descending' : 'ascending')
    }
    selection.anchor = selection.cursor // a range has no meaning in another order
    sort()
    if (table.getBoundingClientRect().top < 0) scrollTo(0, 0)
  }
  function sort() {
    feed.sort(column, descending)
    for (const th of headers)
      th.setAttribute(
        'aria-sort',
        th.className !== column.toLowerCase() ? 'none' : descending ? 'descending' : 'ascending',
      )
    table.hidden = !feed.items.length
    table.setAttribute('aria-rowcount', String(feed.items.length + 1))
    if (selection.everything) selection.setAll(true)
    else paint()
  }
  function extend() {
    more.hidden = true
    selection.set([...selection.items]) // "all" meant those that were shown
    feed.extend()
    load()
  }
  async function load() {
    try {
      for (put(state, feed.status()); !feed.done; put(state, feed.status())) {
        await feed.more()
        if (signal.aborted) return
        if (feed.done || feed.items.length < 1000) sort() // a long list would keep jumping
      }
      more.hidden = !feed.extensible()
      if (!grid) await countFolders(feed.items[0]?.found ? { ...unasked, folders: 0 } : unasked)
    } catch (e) {
      put(state, h('span.error', e.message), ' ', h('button', { onclick: load }, 'Try again'))
    }
  }

  /** @param {typeof unasked} [limits] */
  async function countFolders(limits) {
    const start = performance.now()
    sizes.disabled = true
    let failure = ''
    for (const { entry, folder, names } of feed.items.filter(isUncounted).slice(0, limits?.folders)) {
      if (limits && performance.now() - start > limits.total) break
      const ends = limits ? AbortSignal.timeout(limits.each) : signal
      try {
        folderSizes.set(entry, (await du({ volume: folder.volume, path: asText(names) ?? '' }, ends)).apparent)
      } catch (e) {
        failure ||= `${entry.name} cannot be counted: ${e.message}`
      }
      if (signal.aborted) return
      paint()
    }
    if (failure && !limits) toast(failure, true)
    sizes.disabled = false
    sizes.hidden = !feed.items.some(isUncounted)
    if (column === 'Size' && !(limits && selection.items.size)) sort() // rows stay put while somebody selects
  }

  // focus gives the list the keyboard, and picks and reveals an item if there is one.
  /** @param {Item | undefined} item @param {Parameters<Selection['pick']>[1]} how */
  function focus(item, how) {
    table.focus({ preventScroll: true })
    if (!item) return
    selection.pick(item, how)
    rows.reveal(item)
  }

  // edit turns an item's name into a field. Enter or leaving the field calls save, and Escape cancels.
  /** @param {Item} item @param {(name: string) => Promise<unknown>} save */
  function edit(item, save) {
    const input = h('input', {
      value: item.entry.name,
      'aria-label': 'New name',
      spellcheck: 'false',
      enterkeyhint: 'done',
    })
    const error = h('p.error', { role: 'alert' }),
      editor = h('div.rename', input, error),
      initial = input.value // a field drops line breaks
    function close() {
      input.readOnly = true
      if (document.activeElement === input) table.focus({ preventScroll: true })
      editor.remove()
    }
    async function commit() {
      if (input.readOnly) return
      input.readOnly = true
      const name = input.value.trim()
      try {
        await (name && input.value !== initial && name !== item.entry.name && save(name))
      } catch (e) {
        input.readOnly = false
        if (document.activeElement === input) return put(error, e.message)
        toast(`${item.entry.name} was not renamed. ${e.message}`, true)
      }
      close()
    }
    input.addEventListener('blur', () => document.hasFocus() && commit())
    input.addEventListener('keydown', e => {
      if (e.key === 'Enter' && !e.isComposing) commit()
      if (e.key === 'Escape' && !e.isComposing) close()
    })
    rows.reveal(item)?.querySelector('.name')?.append(editor)
    input.focus()
    input.setSelectionRange(0, stem(item).length)
  }

  const position = scrollY
  box.replaceChildren(h('div.state', state, sizes), table, more)
  sort()
  scrollTo(0, position) // the page was short for a moment
  rows.paint()
  load()
  return { selection, focus, edit, menuAtCursor, geometry: rows.geometry }
}
