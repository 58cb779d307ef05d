// A list of any length, of which only the rows near the screen are in the document.

const margin = 500 // pixels above and below the screen

// viewport fills body, a CSS grid whose cells have one height, with the elements that make returns for a feed. An
// element is kept while it is near the screen, and update is called for it at each paint.
/**
 * @param {HTMLElement} body
 * @param {Feed} feed
 * @param {(item: Item) => HTMLElement} make
 * @param {(el: HTMLElement, item: Item, index: number) => void} update
 * @param {AbortSignal} signal
 */
export function viewport(body, feed, make, update, signal) {
  /** @type {Map<Item, HTMLElement>} */
  let elements = new Map()

  /** @param {number} from @param {number} to */
  function fill(from, to) {
    const before = elements
    elements = new Map(feed.items.slice(from, to).map(i => [i, before.get(i) ?? make(i)]))
    for (const [item, el] of before) if (!elements.has(item)) el.remove()
    let next = body.firstElementChild
    for (const [item, el] of elements) {
      if (el === next)
        next = el.nextElementSibling // moving it would take its focus
      else body.insertBefore(el, next)
      update(el, item, from++)
    }
  }
  function geometry() {
    if (!elements.size) fill(0, 1)
    const across = getComputedStyle(body).gridTemplateColumns.split(' ').length
    return { across, height: [...elements.values()][0]?.offsetHeight || 1, top: body.getBoundingClientRect().top }
  }
  function paint() {
    if (!body.offsetParent) return
    const { across, height, top } = geometry()
    const rows = Math.ceil(feed.items.length / across),
      span = Math.ceil((innerHeight + 2 * margin) / height),
      first = Math.max(0, Math.min(rows - span, Math.floor((-top - margin) / height)))
    body.style.height = rows * height + 'px'
    body.style.paddingTop = first * height + 'px'
    fill(first * across, (first + span) * across)
  }
  // reveal scrolls to an item, and returns its element.
  /** @param {Item} item */
  function reveal(item) {
    if (!elements.has(item)) {
      const { across, height, top } = geometry()
      scrollBy(0, top + Math.floor(feed.items.indexOf(item) / across) * height - innerHeight / 2)
      paint()
    }
    elements.get(item)?.scrollIntoView({ block: 'nearest' })
    return elements.get(item)
  }

  for (const event of ['scroll', 'resize']) addEventListener(event, paint, { signal })
  return { paint, reveal, geometry }
}
