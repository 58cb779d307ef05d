// Drag and drop: items onto a folder, to move them, and files of the person's computer onto the page, to upload them.
import { h, count } from './dom.js'
import { attempt } from './ask.js'
import { shown } from './paths.js'
import { fromDrop } from './upload.js'

const itemType = 'application/x-strake-items'

/** @type {Item[]} the items of the drag that this page has begun */
let dragged = []

/** @param {DragEvent} e @param {Item[]} items */
export function startDrag(e, items) {
  if (!e.dataTransfer) return
  dragged = items
  e.dataTransfer.clearData()
  e.dataTransfer.setData(itemType, 'items')
  e.dataTransfer.effectAllowed = 'move'
  const label = h('div.dragged', items.length > 1 ? count(items.length, 'item') : items[0].entry.name)
  e.dataTransfer.setDragImage(document.body.appendChild(label), -12, 0)
  setTimeout(() => label.remove()) // the browser has taken its picture by then
  e.target?.addEventListener('dragend', endDrag, { once: true })
}

function endDrag() {
  dragged = []
  mark()
}

/** @param {Element} [el] */
function mark(el) {
  for (const old of document.querySelectorAll('.target')) if (old !== el) old.classList.remove('target')
  el?.classList.add('target')
}

// acceptItems lets items be dropped on the folders of a list, the breadcrumbs and the links to a person's places.
/**
 * @param {HTMLElement} main
 * @param {(items: Item[], names: string[]) => boolean} fits
 * @param {(items: Item[], names: string[]) => unknown} move
 * @param {AbortSignal} signal
 */
export function acceptItems(main, fits, move, signal) {
  /** @param {DragEvent} e */
  function targetOf(e) {
    if (!dragged.length || !e.dataTransfer?.types.includes(itemType)) return
    const el = /** @type {Element} */ (e.target).closest('tr:has(a.dir), .crumbs a, .places a')
    const link = el?.querySelector('a.dir') ?? el
    const [, volume, ...names] = link?.getAttribute('href')?.split('/') ?? []
    return el && shown(volume) === dragged[0].folder.volume && fits(dragged, names) ? { el, names } : undefined
  }
  /** @param {DragEvent} e */
  function over(e) {
    const target = targetOf(e)
    mark(target?.el)
    if (target) e.preventDefault()
  }
  /** @param {DragEvent} e */
  function drop(e) {
    const target = targetOf(e),
      items = dragged
    if (!target) return
    e.preventDefault()
    endDrag()
    attempt(() => move(items, target.names))
  }
  main.addEventListener('dragenter', over, { signal })
  main.addEventListener('dragover', over, { signal })
  main.addEventListener('drop', drop, { signal })
  signal.addEventListener('abort', endDrag)
}

// acceptFiles lets files be dropped anywhere on main, and outlines list meanwhile.
/** @param {HTMLElement} main @param {HTMLElement} list @param {(what: Uploads) => unknown} bring @param {AbortSignal} signal */
export function acceptFiles(main, list, bring, signal) {
  /** @param {DragEvent} e */
  function handle(e) {
    const transfer = e.dataTransfer
    if (!transfer?.types.includes('Files')) return
    e.preventDefault()
    list.classList.toggle('over', e.type === 'dragover')
    if (e.type === 'drop') attempt(async () => bring(await fromDrop(transfer)))
  }
  for (const type of /** @type {const} */ (['dragover', 'dragleave', 'drop']))
    main.addEventListener(type, handle, { signal })
}
