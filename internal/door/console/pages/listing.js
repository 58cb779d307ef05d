// The entries of a folder, or those that a search finds, as a list or a grid. They come in pages, as one scrolls.
import { h, bytes, count, when } from './dom.js'
import { request } from './api.js'
import { attempt } from './ask.js'
import { encoded, encodedPath, shown, url } from './paths.js'
import { isPicture, isVideo, thumbnails } from './thumbnails.js'

/**
 * @typedef {object} Handlers
 * @property {(folder: Here) => string} hash
 * @property {(item: Item) => unknown} open
 * @property {(item: Item) => unknown} details
 * @property {false | ((item: Item, chosen: boolean) => void)} choose without it, nothing can be chosen
 */

const pageSize = 500
const longToken = 2000 // from here it goes in the body: proxies limit URLs
const natural = new Intl.Collator(undefined, { numeric: true })
/** @param {number} n */
const number = n => n.toLocaleString('en')

// A feed has items, which more() adds to until done. An item is {entry, names, folder}: its path, and that of its
// folder. status() says how far it is.
/**
 * @param {(after: string) => Promise<{ next?: string, items: Item[] }>} fetchPage
 * @param {(f: Feed) => string} status
 */
function feed(fetchPage, status) {
  let next = ''
  /** @type {Promise<void> | null} */
  let loading = null
  /** @type {Feed} */
  const f = {
    items: [],
    done: false,
    onItems() {},
    status: () => status(f),
    more: () =>
      (loading ??= (async () => {
        const page = await fetchPage(next)
        next = page.next ?? ''
        f.done = !next
        f.items.push(...page.items)
        f.onItems(page.items)
      })().finally(() => {
        loading = null
      })),
  }
  return f
}

/** @param {Here} here @param {AbortSignal} signal @param {string} empty */
export function folderFeed(here, signal, empty) {
  /** @type {Pick<Partial<Api.Listing>, 'total' | 'order'>} */
  let last = {}
  return feed(
    async after => {
      /** @type {Api.Listing} */
      const page = await (
        await request(
          'GET',
          url('ls', here.volume, here.names, { order: 'natural', after, limit: after ? 4 * pageSize : pageSize }),
          { signal },
        )
      ).json()
      last = { total: page.total, order: page.order }
      return {
        next: page.next,
        items: page.entries.map(entry => ({ entry, folder: here, names: [...here.names, encoded(entry)] })),
      }
    },
    f => {
      const n = f.items.length,
        { total, order } = last
      const text = f.done
        ? n
          ? count(n, 'name')
          : empty
        : total
          ? `${number(n)} of ${number(total)} names`
          : `${number(n)} names so far …`
      return order === 'name' ? text + ' This folder is very large, so it is sorted character by character.' : text
    },
  )
}

/** @param {Here} here @param {string} name @param {AbortSignal} signal */
export function searchFeed(here, name, signal) {
  let searched = 0
  return feed(
    async after => {
      const q = { name, limit: pageSize, after }
      /** @type {Api.Found} */
      const page = await (
        await (after.length < longToken
          ? request('GET', url('find', here.volume, here.names, q), { signal })
          : request('POST', url('find', here.volume, here.names), {
              signal,
              body: JSON.stringify(q),
              headers: { 'Content-Type': 'application/json' },
            }))
      ).json()
      searched += page.searched
      const items = page.entries.map(entry => {
        const names = encodedPath(entry)
        return { entry, names, folder: { ...here, names: names.slice(0, -1) }, found: true }
      })
      return { next: page.next, items: items.sort((a, b) => natural.compare(a.entry.path ?? '', b.entry.path ?? '')) }
    },
    f =>
      f.done
        ? `${f.items.length ? count(f.items.length, 'match', 'matches') : 'Nothing found'} among ${count(searched, 'name')}`
        : `${count(f.items.length, 'match', 'matches')} among ${count(searched, 'name')} so far …`,
  )
}

// listing shows a feed in box, and returns when the first page is there.
/** @param {HTMLElement} box @param {Feed} f @param {boolean} grid @param {Handlers} on @param {AbortSignal} signal */
export async function listing(box, f, grid, on, signal) {
  const state = h('p', { role: 'status' }, 'Loading …'),
    body = grid ? h('ul.tiles') : h('tbody')
  box.replaceChildren(
    grid
      ? body
      : h(
          'div.scroll',
          h(
            'table',
            h(
              'thead',
              h(
                'tr',
                ['', 'Name', 'Size', 'Changed', ''].map(t => h('th', { scope: 'col' }, t)),
              ),
            ),
            body,
          ),
        ),
    state,
  )
  const picture = thumbnails(signal),
    { choose } = on
  /** @param {Item} i */
  const isDir = i => i.entry.type === 'directory'
  /** @param {Item} i @param {...Part} children */
  const link = (i, ...children) =>
    isDir(i)
      ? h('a.dir', { href: on.hash({ ...i.folder, names: i.names }) }, children)
      : h(
          'a',
          {
            href: url('files', i.folder.volume, i.names),
            onclick: e => {
              if (!e.ctrlKey && !e.metaKey) {
                e.preventDefault()
                attempt(() => on.open(i))
              }
            },
          },
          children,
        )
  /** @param {Item} i */
  const choice = i =>
    choose &&
    h('input', { type: 'checkbox', 'aria-label': 'Choose ' + i.entry.name, onchange: e => choose(i, e.target.checked) })
  /** @param {Item} i */
  const where = i =>
    i.found && h('small.where', 'in ', h('a', { href: on.hash(i.folder) }, '/' + i.folder.names.map(shown).join('/')))
  /** @param {Item} i */
  const more = i =>
    h(
      'button.quiet.details',
      { 'aria-label': 'Details of ' + i.entry.name, title: 'Details', onclick: () => attempt(() => on.details(i)) },
      '⋯',
    )
  /** @param {Item} i */
  const row = i =>
    h(
      'tr',
      h('td', choice(i)),
      h(
        'td',
        link(i, i.entry.name + (isDir(i) ? '/' : ''), i.entry.target && h('small', ' → ' + i.entry.target)),
        where(i),
      ),
      h('td', isDir(i) ? '' : bytes(i.entry.size)),
      h('td', when(i.entry.mtime)),
      h('td', more(i)),
    )
  /** @param {Item} i */
  const tile = i => {
    const face = h(
      isVideo(i.entry) ? 'span.face.video' : 'span.face',
      { 'aria-hidden': 'true' },
      icon(isDir(i)),
      !isDir(i) && h('small', /\.(\w{1,5})$/.exec(i.entry.name)?.[1]),
    )
    if (!isDir(i) && (isPicture(i.entry) || isVideo(i.entry))) picture(face, url('thumbnail', i.folder.volume, i.names))
    return h('li', link(i, face, h('span.name', { title: i.entry.name }, i.entry.name)), choice(i), more(i), where(i))
  }
  f.onItems = items => {
    body.append(...items.map(i => (grid ? tile(i) : row(i))))
    state.textContent = f.status()
  }

  const wanted = () => !f.done && !signal.aborted && state.getBoundingClientRect().top < innerHeight + 800
  const fill = async () => {
    try {
      while (wanted()) await f.more()
    } catch (e) {
      if (!signal.aborted)
        state.replaceChildren(h('span.error', e.message), ' ', h('button', { onclick: fill }, 'Try again'))
    }
  }
  await f.more()
  if (signal.aborted) return
  const watch = new IntersectionObserver(fill, { rootMargin: '800px' })
  watch.observe(state)
  signal.addEventListener('abort', () => watch.disconnect())
}

/** @param {boolean} dir */
function icon(dir) {
  const d = dir
    ? 'M2 6a2 2 0 0 1 2-2h5l2 2h9a2 2 0 0 1 2 2v10a2 2 0 0 1-2 2H4a2 2 0 0 1-2-2z'
    : 'M7 2h7l5 5v13a2 2 0 0 1-2 2H7a2 2 0 0 1-2-2V4a2 2 0 0 1 2-2z'
  return h('svg', { viewBox: '0 0 24 24' }, h('path', { d, fill: 'currentColor' }))
}
