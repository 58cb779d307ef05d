// The entries of a folder or of its trash, or those that a search finds. All are loaded, up to a limit, so that sorting
// and selecting cover them all.
import { count } from './dom.js'
import { request } from './api.js'
import { typeOf } from './icons.js'
import { asText, encoded, encodedPath, fromText, hash, url } from './paths.js'

const maxNames = 250_000 // with more rows, a page is taller than browsers allow
const maxMatches = 10_000
const trashPage = 1000
const longToken = 2000 // from here it goes in the body: proxies limit URLs
const { compare } = new Intl.Collator(undefined, { numeric: true })

/** @param {Item} item */
export const isFolder = item => item.entry.type === 'directory'

/** @param {Here} folder @param {Api.Meta} entry @returns {Item} */
export const itemOf = (folder, entry) => ({ entry, folder, names: [...folder.names, encoded(entry)] })

// metaOf returns all attributes of a path. The entries of a folder's feed have only those that the list shows.
/** @param {string} volume @param {string[]} names @returns {Promise<Api.Meta>} */
export const metaOf = async (volume, names) => (await request('GET', url('meta', volume, names))).json()

// stem is a name without its extension.
/** @param {Item} item */
export function stem({ entry: { name, type } }) {
  const dot = name.lastIndexOf('.')
  return dot > 0 && type !== 'directory' ? name.slice(0, dot) : name
}

/** @type {WeakMap<Api.Meta, number>} the bytes in the folders that have been counted */
export const folderSizes = new WeakMap()

// columns has the sort key of each column; rank is the position by name.
/** @type {Record<string, (entry: Api.Meta, rank: number) => string | number>} */
export const columns = {
  Name: (_, rank) => rank,
  Type: typeOf,
  Size: e => (e.type === 'directory' ? (folderSizes.get(e) ?? -1) : e.size),
  Changed: e => Date.parse(e.mtime),
}

// feed returns a Feed: more() loads a page until it is done, and sort() puts all that are loaded into items.
/**
 * @param {number} limit
 * @param {(after: string) => Promise<{ next?: string, items: Item[] }>} fetchPage
 * @param {(n: number, done: boolean) => string} describe
 * @param {Feed['trash']} [trash] folders do not come first, and the person can ask for as many entries again
 */
function feed(limit, fetchPage, describe, trash) {
  let next = '',
    wanted = limit
  /** @type {Promise<void> | null} */
  let loading = null
  /** @type {{ item: Item, stem: string }[]} */
  const loaded = []
  /** @type {Feed} */
  const f = {
    items: [],
    done: false,
    trash,
    extensible: () => !!trash && f.done && !!next,
    extend() {
      wanted += limit
      f.done = false
    },
    status: () =>
      describe(loaded.length, !next) +
      (f.done
        ? next && '. There are more, which are not shown' + (trash ? '.' : ': search to narrow the list.')
        : ' so far …'),
    more: () =>
      (loading ??= (async () => {
        const page = await fetchPage(next)
        for (const item of page.items) loaded.push({ item, stem: stem(item) })
        next = page.next ?? ''
        f.done = !next || loaded.length >= wanted
      })().finally(() => {
        loading = null
      })),
    sort(column, descending) {
      if (loaded.length > f.items.length)
        loaded.sort((a, b) => compare(a.stem, b.stem) || compare(a.item.entry.name, b.item.entry.name))
      const sign = descending ? -1 : 1
      f.items = loaded
        .map(({ item }, rank) => ({
          item,
          group: isFolder(item) && !trash ? 0 : 1,
          key: columns[column](item.entry, rank),
        }))
        .sort((a, b) => a.group - b.group || (a.key < b.key ? -sign : a.key > b.key ? sign : 0))
        .map(keyed => keyed.item)
    },
  }
  return f
}

/** @param {Here} here @param {AbortSignal} signal @param {string} empty */
export function folderFeed(here, signal, empty) {
  return feed(
    maxNames,
    async after => {
      const address = url('ls', here.volume, here.names, { after, limit: 10_000 })
      /** @type {Api.Listing} */
      const page = await (await request('GET', address, { signal, headers: { Prefer: 'return=minimal' } })).json()
      return { next: page.next, items: page.entries.map(entry => itemOf(here, entry)) }
    },
    n => (n ? count(n, 'item') : empty),
  )
}

/** @param {Here} here @param {string} name @param {AbortSignal} signal */
export function searchFeed(here, name, signal) {
  let searched = 0
  return feed(
    maxMatches,
    async after => {
      const q = { name, after }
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
      return { next: page.next, items }
    },
    (n, done) => `${n || !done ? count(n, 'match', 'matches') : 'Nothing found'} among ${count(searched, 'name')}`,
  )
}

// trashFeed has the deletions in and below a folder, the newest first, or with id what is in that entry.
/** @param {Here} here @param {string | undefined} id @param {AbortSignal} signal */
export function trashFeed(here, id, signal) {
  /** @type {Record<string, string>} */
  const what = id ? { id } : here.names.length ? { path: asText(here.names) ?? '' } : {}
  return feed(
    trashPage,
    async after => {
      const q = new URLSearchParams({ volume: here.volume, deletions: 'true', limit: `${trashPage}`, after, ...what })
      /** @type {Api.Trash} */
      const page = await request('GET', '/v1/admin/trash?' + q, { signal }).then(
        answer => answer.json(),
        e => (id && e.status === 404 ? { entries: [], more: false } : Promise.reject(e)), // its last item is gone
      )
      return { next: page.next, items: page.entries.map(e => trashedItem(here, e)) }
    },
    n => (n ? count(n, 'entry', 'entries') : 'Nothing is in the trash here.'),
    id ? 'content' : 'deletions',
  )
}

/** @param {Here} here @param {Api.TrashEntry} e @returns {Item} */
function trashedItem(here, e) {
  const names = fromText(e.path),
    several = e.type === 'selection',
    name = several
      ? `${count(e.items ?? 0, 'item')}: ${e.names?.sort(compare).join(', ')}${e.items === e.names?.length ? '' : ', …'}`
      : e.path.split('/').at(-1)
  const entry = /** @type {Api.Meta} */ ({ name, type: e.type, size: e.bytes ?? e.size, mtime: e.deleted })
  if (e.type === 'directory') folderSizes.set(entry, e.bytes ?? 0)
  const opens = several || (e.type === 'directory' && !!e.entries)
  return {
    entry,
    names,
    folder: { ...here, names: several ? names : names.slice(0, -1) },
    found: true,
    trashed: e,
    href: opens ? hash(here) + '?trash&' + new URLSearchParams({ id: e.id ?? '', name: entry.name }) : undefined,
  }
}
