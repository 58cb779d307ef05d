// One file at a time on the whole screen, with the next and the previous of a feed (feed.js).
import { h, bytes, put } from './dom.js'
import { attempt } from './ask.js'
import { url } from './paths.js'
import { preview, rendition } from './preview.js'

const swipe = 50 // pixels
/** @param {Item} item */
const isFile = item => item.entry.type === 'file' || item.entry.type === 'symlink'

/** @param {Event} e */
const inPlayer = e => e.target instanceof HTMLMediaElement

// view shows an item until it is closed, the browser goes back, or signal ends. details(item) opens its dialog.
/** @param {Feed} feed @param {Item} first @param {(item: Item) => unknown} details @param {AbortSignal} signal */
export function view(feed, first, details, signal) {
  let item = first,
    showing = new AbortController()
  /** @type {Promise<unknown>} */
  let turns = Promise.resolve()
  const open = new AbortController(),
    until = { signal: open.signal }
  const head = h('div.title'),
    stage = h('div.stage'),
    download = h('a.button', 'Download')
  const previous = h('button.turn.previous', { 'aria-label': 'Previous', onclick: () => turn(-1) }, '‹')
  const next = h('button.turn.next', { 'aria-label': 'Next', onclick: () => turn(1) }, '›')
  const dialog = h(
    'dialog.viewer',
    { 'aria-label': 'Viewer', tabindex: '-1', onclose: close },
    h(
      'header',
      head,
      download,
      h('button', { onclick: () => attempt(() => details(item)) }, 'Details'),
      h('button', { onclick: close }, 'Close'),
    ),
    stage,
    previous,
    next,
  )

  /** @param {number} step */
  const beside = step => {
    for (let i = feed.items.indexOf(item) + step; feed.items[i]; i += step)
      if (isFile(feed.items[i])) return feed.items[i]
  }
  /** @param {number} step */
  function turn(step) {
    turns = turns.then(() =>
      attempt(async () => {
        while (step > 0 && !beside(1) && !feed.done && !open.signal.aborted) await feed.more()
        const other = beside(step)
        if (other) {
          item = other
          show()
        } else enable()
      }),
    )
  }
  function enable() {
    const focused = document.activeElement
    previous.disabled = !beside(-1)
    next.disabled = !beside(1) && feed.done
    if (focused?.matches(':disabled')) dialog.focus() // else the keys would go nowhere
  }
  async function show() {
    if (open.signal.aborted) return
    showing.abort()
    showing = new AbortController()
    const {
        entry,
        names,
        folder: { volume },
      } = item,
      { signal } = showing,
      files = feed.items.filter(isFile)
    put(
      head,
      h('h2', { 'aria-live': 'polite' }, entry.name),
      h('small', `${files.indexOf(item) + 1} of ${files.length}${feed.done ? '' : '+'} · ${bytes(entry.size)}`),
    )
    Object.assign(download, { href: url('files', volume, names), download: entry.name })
    enable()
    if (stage.contains(document.activeElement)) dialog.focus()
    stage.replaceChildren()
    const shown = await preview(entry, volume, names, signal).catch(e => h('p', e.message))
    if (signal.aborted) return
    stage.append(shown || h('p', 'There is no preview of this file.'))
    setTimeout(() => {
      // for those who stay, the next picture is ready
      const n = beside(1),
        address = n && rendition(n.entry, n.folder.volume, n.names)
      if (address && !signal.aborted) h('img', { src: address })
    }, 500)
  }

  // The viewer is an entry in the history with the same address, so that the back button closes only the viewer.
  const mark = { viewer: Math.random() }
  function close() {
    if (open.signal.aborted) return
    open.abort()
    showing.abort()
    dialog.close()
    dialog.remove()
    if (history.state?.viewer === mark.viewer) history.back()
  }
  history.pushState(mark, '')
  addEventListener(
    'popstate',
    () => {
      if (history.state?.viewer !== mark.viewer) close()
    },
    until,
  )
  signal.addEventListener('abort', close, until)

  dialog.addEventListener('keydown', e => {
    const step = { ArrowLeft: -1, ArrowRight: 1 }[e.key]
    if (!step || e.altKey || e.ctrlKey || e.metaKey || inPlayer(e)) return
    e.preventDefault()
    turn(step)
  })
  /** @type {Touch | null | undefined} */
  let touch
  stage.addEventListener(
    'touchstart',
    e => {
      touch = e.touches.length === 1 && (visualViewport?.scale ?? 1) < 1.1 && !inPlayer(e) ? e.touches[0] : null
    },
    { passive: true },
  )
  stage.addEventListener('touchend', e => {
    if (!touch) return
    const dx = e.changedTouches[0].clientX - touch.clientX,
      dy = e.changedTouches[0].clientY - touch.clientY
    if (Math.abs(dx) > swipe && Math.abs(dx) > 2 * Math.abs(dy)) turn(dx < 0 ? 1 : -1)
  })

  document.body.append(dialog)
  dialog.showModal()
  dialog.focus()
  return show()
}
