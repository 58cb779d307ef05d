// Restores from the trash, and the report of what did not come back.
import { h, count } from './dom.js'
import { post, worded } from './api.js'
import { toast, withdrawUndo } from './ask.js'

const idsPerRequest = 1000
/** @type {Record<string, string>} */
const reasons = {
  space: ', because space ran short',
  quota: ', to make room within a quota',
  expired: ', because their time was up',
  emptied: ', because the same file was deleted permanently under another name',
}

// inRequests divides the ids of trash entries as the server takes them.
/** @param {string[]} ids */
export const inRequests = ids =>
  Array.from({ length: Math.ceil(ids.length / idsPerRequest) }, (_, n) =>
    ids.slice(n * idsPerRequest, (n + 1) * idsPerRequest),
  )

// restore brings entries back, and says how that went. One whose name is taken gets another name. With single, they are
// one file or folder.
/** @param {string} volume @param {string[]} ids @param {boolean} single */
export async function restore(volume, ids, single) {
  /** @type {Api.TrashRestored[]} */
  const results = []
  let error = ''
  for (const some of inRequests(ids))
    await post('admin/trash/restore', { volume, ids: some, keep_both: true }).then(
      r => results.push(r),
      e => {
        error ||= e.message
      },
    )
  /** @param {'entries' | 'missing' | 'left'} key */
  const sum = key => results.reduce((n, r) => n + (r[key] ?? 0), 0)
  if (results.length) withdrawUndo() // it is for the last action, which this is now
  const restored = count(sum('entries'), 'item') + ' restored.'
  if (!error && !sum('missing') && !sum('left')) return toast(single ? results[0].path + ' is back.' : restored)

  /** @param {number} n @param {string} text @param {Part[]} lines */
  const list = (n, text, lines) =>
    n > 0 && [
      h('p.warn', text),
      h(
        'ul.subjects',
        lines.map(line => h('li', line)),
        n > lines.length && lines.length > 0 && h('li', `and ${count(n - lines.length, 'other')}`),
      ),
    ]
  const why = reasons[results.find(r => r.missing_reason)?.missing_reason ?? ''] ?? ''
  await report(results.length ? 'Not everything came back' : 'Nothing came back', [
    results.length > 0 && h('p', restored),
    error && h('p.error', error),
    list(
      sum('missing'),
      `${count(sum('missing'), 'item')} had already left the trash${why}. A snapshot may still have them.`,
      results.flatMap(r => r.missing_paths ?? []),
    ),
    list(
      sum('left'),
      `${count(sum('left'), 'item is', 'items are')} still in the trash.`,
      results.flatMap(r => r.failed ?? []).map(f => [f.path, h('p.error', worded(f.message))]),
    ),
  ])
}

// report shows a dialog, and waits until it is closed.
/** @param {string} title @param {Part} content */
function report(title, content) {
  return new Promise(closed => {
    const close = () => {
      dialog.remove()
      closed(undefined)
    }
    const dialog = h(
      'dialog',
      { 'aria-label': title, onclose: close, oncancel: close },
      h('h2', title),
      h('div.stack', content),
      h('div.row.end', h('button.primary', { onclick: () => dialog.close() }, 'Close')),
    )
    document.body.appendChild(dialog).showModal()
  })
}
