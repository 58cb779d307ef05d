// What pages need to stay up to date: after a change, and as time passes.
import { h } from './dom.js'
import { attempt } from './ask.js'

// redraw has app.js show the page again, after a change.
export function redraw() {
  window.dispatchEvent(new HashChangeEvent('hashchange'))
}

// filesChanged tells the list that is shown about a change that ended in the background, or began on another page.
export const filesChanged = () => dispatchEvent(new Event('fileschanged'))
/** @param {Action} fn @param {AbortSignal} signal */
export const onFilesChanged = (fn, signal) => addEventListener('fileschanged', fn, { signal })

// act makes the handler of a button. It shows the error of fn, and calls again if fn has changed something.
// A double click runs fn once.
/** @param {Action} fn @param {Action} [again] */
export function act(fn, again = redraw) {
  let busy = false
  return async () => {
    if (busy) return
    busy = true
    const changed = await attempt(fn)
    busy = false
    if (changed) await attempt(again)
  }
}

/** @param {Part} content @param {Action} fn @param {Action} [again] */
export const button = (content, fn, again) => h('button', { onclick: act(fn, again) }, content)

// every calls fn now and again while the page is shown and looked at.
/** @param {number} seconds @param {AbortSignal} signal @param {Action} fn */
export function every(seconds, signal, fn) {
  let busy = false
  const tick = async () => {
    if (busy || document.hidden) return
    busy = true
    try {
      await fn()
    } catch (e) {
      if (!signal.aborted) console.warn(e.message)
    } finally {
      busy = false
    }
  }
  const timer = setInterval(tick, seconds * 1000)
  document.addEventListener('visibilitychange', tick, { signal })
  signal.addEventListener('abort', () => clearInterval(timer))
}
