(ns quorate.impl.version
  "The version of Quorate. Requiring this namespace does not load the native library."
  (:import (quorate.jni NativeLibrary)))

(set! *warn-on-reflection* true)

(def current
  "The release number, as a string."
  NativeLibrary/VERSION)
