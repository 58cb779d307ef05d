// Thumbnails, loaded when they come into view.
import { h } from './dom.js'

// A browser has six connections to a server, and a new thumbnail may take a while: some must stay free.
const atATime = 3

// isPicture and isVideo say whether the server can probably make a thumbnail, like their namesakes in door/thumbnail.
/** @param {Api.Meta} entry */
export const isPicture = entry =>
  entry.size > 0 && /\.(jpe?g|jfif|png|gif|webp|bmp|tiff?|heic|heif|hif|avif)$/i.test(entry.name)
/** @param {Api.Meta} entry */
export const isVideo = entry =>
  entry.size > 0 && /\.(mp4|m4v|mov|3gp|3g2|mkv|webm|avi|mts|m2ts|mpe?g|wmv|flv|ogv)$/i.test(entry.name)

// thumbnails returns a function that puts a picture into an element once that is near the screen. Where there is no
// picture, the element stays as it is.
/** @param {AbortSignal} signal @returns {(box: Element, address: string) => void} */
export function thumbnails(signal) {
  const addresses = new WeakMap(),
    near = new Set(),
    loading = new Set()
  const watch = new IntersectionObserver(
    changes => {
      for (const c of changes) {
        if (c.isIntersecting) near.add(c.target)
        else near.delete(c.target)
        if (!c.target.isConnected) watch.unobserve(c.target)
      }
      start()
    },
    { rootMargin: '300px' },
  )
  function start() {
    for (const box of near) {
      if (loading.size >= atATime || signal.aborted) return
      near.delete(box)
      watch.unobserve(box)
      const end = () => {
        loading.delete(img)
        start()
      }
      const img = h('img', {
        alt: '',
        onload: () => {
          box.replaceChildren(img)
          end()
        },
        onerror: end,
        src: addresses.get(box),
      })
      loading.add(img)
    }
  }
  signal.addEventListener('abort', () => {
    watch.disconnect()
    for (const img of loading) img.removeAttribute('src')
  })
  return (box, address) => {
    addresses.set(box, address)
    watch.observe(box)
  }
}
