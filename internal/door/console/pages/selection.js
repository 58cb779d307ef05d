// The selected items of a feed, and the cursor of the keyboard.

export class Selection {
  /** @type {Set<Item>} */
  items = new Set()
  /** @type {Item | undefined} */
  cursor
  /** @type {Item | undefined} where a range starts */
  anchor
  // everything is true after "select all", which also covers the items that are still loading.
  everything = false

  /** @param {Feed} feed @param {() => void} changed */
  constructor(feed, changed) {
    this.feed = feed
    this.changed = changed
  }

  // pending is true while it is too early to act on the selection.
  get pending() {
    return this.everything && !this.feed.done
  }

  // list returns the selected items in the order of the feed.
  list() {
    return this.feed.items.filter(i => this.items.has(i))
  }

  // survivor is the item that gets the cursor when the selected ones are gone.
  survivor() {
    const { items } = this.feed,
      at = this.cursor ? items.indexOf(this.cursor) : 0
    return items.find((i, n) => n >= at && !this.items.has(i)) ?? items.findLast(i => !this.items.has(i))
  }

  /** @param {boolean} selected */
  setAll(selected) {
    this.set(selected ? this.feed.items : [], selected)
  }

  /** @param {Item[]} items */
  set(items, everything = false) {
    this.everything = everything
    this.items = new Set(items)
    this.changed()
  }

  // pick moves the cursor to an item. It selects only that, toggles it, or makes it the new end of the range.
  /** @param {Item} item @param {'only' | 'toggle' | 'range' | 'cursor'} how */
  pick(item, how) {
    if (how === 'range') {
      this.anchor ??= item
      for (const i of this.range(this.cursor ?? item)) this.items.delete(i)
      for (const i of this.range(item)) this.items.add(i)
    } else this.anchor = item
    if (how === 'only') this.items = new Set([item])
    if (how === 'toggle' && !this.items.delete(item)) this.items.add(item)
    this.everything &&= how === 'cursor'
    this.cursor = item
    this.changed()
  }

  /** @param {Item} end */
  range(end) {
    const ends = [this.anchor ?? end, end].map(i => this.feed.items.indexOf(i))
    return this.feed.items.slice(Math.min(...ends), Math.max(...ends) + 1)
  }
}
