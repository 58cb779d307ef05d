// The types that the console's modules share.

/** What h takes: children, lists of them, and attributes of an element E. */
type Part<E = HTMLElement> = string | number | boolean | null | undefined | Node | Attributes<E> | readonly Part<E>[]

type Attributes<E> = { [K in keyof HTMLElementEventMap as `on${K}`]?: Handler<HTMLElementEventMap[K], E> } & {
  [name: string]: string | number | boolean | null | undefined | ((e: never) => void)
}
type Handler<T, E> = (e: T & { target: E; currentTarget: E }) => void

/** The element of a kind such as 'button.primary'. */
type ElementOf<K> = K extends `${infer Name}.${string}`
  ? ElementOf<Name>
  : K extends keyof HTMLElementTagNameMap
    ? HTMLElementTagNameMap[K]
    : K extends keyof SVGElementTagNameMap
      ? SVGElementTagNameMap[K]
      : HTMLElement

type Falsy = false | '' | 0 | null | undefined

interface Array<T> {
  filter(predicate: BooleanConstructor): Exclude<T, Falsy>[]
}

/** What a button does. A true result says that something has changed. */
type Action = () => unknown
/** Makes the handler of a button. */
type Act = (fn: Action) => () => unknown
/** Shows a note. */
type Say = (text: string) => void

/** The address after #. */
type Place = { page: string; rest: string[]; query: URLSearchParams }

/** The values of a form by the names of its fields: texts, except for the checkboxes, which are listed here. */
type Values = Record<string, string> &
  Record<'admin' | 'create' | 'disabled' | 'keep_folder' | 'leave' | 'lose' | 'same_disk' | 'snapshots', boolean>
type OfValues<T> = T | ((all: Values) => T)
type Choice = string | [value: string, content: Part, disabled?: boolean]

/** A field of a form: see form.js. */
interface Field {
  name: string
  label: OfValues<Part>
  hint?: OfValues<Part>
  placeholder?: OfValues<string | undefined>
  required?: OfValues<boolean | undefined>
  value?: string | number | boolean | null
  type?: string
  choices?: Choice[]
  autocomplete?: string
  rows?: number
  fold?: number
  rest?: boolean
  check?(value: string): string | false
  browse?(current: string): Promise<string | undefined>
  when?(all: Values): unknown
}

interface Form<T> {
  id?: string
  head?: Part
  fields?: Field[]
  label?: string
  danger?: boolean
  buttons?: Part
  command?(values: Values): string
  go(values: Values, say: Say): T | Promise<T>
  done?(result: T): unknown
}

/** A form with the words around it. */
interface Question<T> extends Form<T> {
  title: string
  text?: Part
  cancel?: string
}

/** What ask answers if go has succeeded. */
type Outcome<T> = T extends void ? true : T

/** A volume; main says that it is the default one, which commands need not name. */
type InVolume = { volume: string; main: boolean }
/** A folder, by the names of its path in the encoding of URLs. */
type Here = InVolume & { names: string[] }

/** An entry of a feed: see feed.js. */
type Item = {
  entry: Api.Meta
  names: string[]
  folder: Here
  /** The list has items of several folders. */
  found?: boolean
  trashed?: Api.TrashEntry
  /** The page that shows what is in an entry of the trash. */
  href?: string
}

interface Feed {
  items: Item[]
  done: boolean
  /** Set for the entries of the trash, and for what is in one of them. */
  trash?: 'deletions' | 'content'
  /** Whether it is done, and extend would load more. */
  extensible(): boolean
  extend(): void
  sort(column: string, descending: boolean): void
  status(): string
  more(): Promise<void>
}

type Upload = { file: File; path: string[] }
type Uploads = { files: Upload[]; folders: string[][] }

/** A position in the window. */
type Point = { x: number; y: number }
/** An action on the selection; name is also that of its icon. */
type Command = { name: string; text: string; run: Action }
