// Paths, as lists of names in the encoding of URLs: names of files are bytes, and need not be
// UTF-8, which JavaScript's texts and JSON cannot say.
import { sh } from './dom.js'

// encoded is the name of an entry of a listing.
/** @param {Api.Meta} entry */
export function encoded(entry) {
  return entry.raw_name ? escaped(atob(entry.raw_name)) : encodeURIComponent(entry.name)
}

// encodedPath is the path of an entry that a search has found.
/** @param {Api.Meta} entry */
export function encodedPath(entry) {
  return (
    entry.raw_path
      ? atob(entry.raw_path).split('/').map(escaped)
      : (entry.path ?? '').split('/').map(encodeURIComponent)
  ).filter(Boolean)
}

/** @param {string} octets */
const escaped = octets => Array.from(octets, c => '%' + c.charCodeAt(0).toString(16).padStart(2, '0')).join('')

// shown is a name for people.
/** @param {string} name */
export function shown(name) {
  try {
    return decodeURIComponent(name)
  } catch {
    return new TextDecoder().decode(octets(name))
  }
}

/** @param {string} name */
function octets(name) {
  return Uint8Array.from(
    name.replace(/%([0-9a-f]{2})/gi, (_, x) => String.fromCharCode(parseInt(x, 16))),
    c => c.charCodeAt(0),
  )
}

// asText is a path as JSON and commands have it; undefined where it is no UTF-8.
/** @param {string[]} names */
export function asText(names) {
  try {
    return '/' + names.map(decodeURIComponent).join('/')
  } catch {
    return undefined
  }
}

// fromText is the reverse of asText.
/** @param {string} path */
export const fromText = path => path.split('/').filter(Boolean).map(encodeURIComponent)

// pathKey is equal for all encodings of one path.
/** @param {string[]} names */
export const pathKey = names => asText(names) ?? octets(names.join('/')).join()

// hash is the address of a folder in the console.
/** @param {Here} here */
export const hash = here => '#files/' + [encodeURIComponent(here.volume), ...here.names].join('/')
// flag is how commands name the volume.
/** @param {InVolume} here */
export const flag = here => (here.main ? '' : ' -V ' + sh(here.volume))

// field is a path for a request: as `name`, or as bytes where it is no UTF-8.
/**
 * @param {'path' | 'to'} name
 * @param {string[]} names
 * @returns {Partial<Record<'path' | 'raw_path' | 'to' | 'raw_to', string>>}
 */
export function field(name, names) {
  const text = asText(names)
  if (text !== undefined) return { [name]: text }
  return {
    ['raw_' + name]: btoa(
      '/' + names.map(n => String.fromCharCode(...octets(/%/.test(n) ? n : encodeURIComponent(n)))).join('/'),
    ),
  }
}

// url is where the server has a path, for one of its kinds of requests.
/**
 * @param {'archive' | 'files' | 'find' | 'ls' | 'meta' | 'thumbnail'} kind
 * @param {string} volume
 * @param {string[]} names
 */
export function url(kind, volume, names, query = {}) {
  return `/v1/${kind}/${names.join('/')}?` + new URLSearchParams({ volume, ...query })
}
